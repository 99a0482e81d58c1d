#!/usr/bin/env bash
# A Kubernetes cluster on this machine alone, of real programs: etcd, API server, controller manager,
# scheduler, CoreDNS, and for every node a kubelet, containerd and kube-proxy. It lives in network
# namespaces of its own without a way out, each node in a PID and mount namespace too, so that
# `down` leaves nothing behind. Images come from files, not from a registry.
#
#   cluster.sh up            start it and wait until its nodes are ready: NODES=2 for two, IPV6=only or
#                            IPV6=dual for other addresses, USERS=assigned for users as OpenShift has them
#   cluster.sh load FILE...  give images (docker or OCI archives) to all nodes
#   cluster.sh run CMD...    run a command where the API server and services can be reached
#   cluster.sh lose 3        end node-3 as a power cut does, with all that its disks had
#   cluster.sh renew 3       start another machine in its place, with the images and empty disks
#   cluster.sh registry start   serve new images pinned:1, unpinned:1 and mirrored:1 at http://registry.e2e:5010
#   cluster.sh registry stop    end that registry, and delete its images
#   cluster.sh down          end it and remove what it kept
#
# `make e2e` does all of it by run.sh. A cluster that KEEP=1 left can be used like any other:
#   cluster.sh run env BUILD=no E2E_PULL_POLICY=Never E2E_NGINX=nginx:proof STEPS=site make e2e
#
# It needs root with the right to make namespaces and mounts, cgroups of version 1 (version 2 is not
# tested), a file system that overlayfs accepts, Go, and the packages of `ci/deps.sh e2e`. Two nodes are
# ready 20 seconds after `up`, once the programs are built.
#
#   files       in SHOAL_E2E_DIR, /var/tmp/shoal-e2e by default; a second cluster needs another
#               SHOAL_E2E_NAME too
#   logs        log/*.log, node-1/kubelet.log, node-1/containerd.log, node-1/kube-proxy.log
#   namespaces  shoal-e2e-0 has the control plane, shoal-e2e-1, -2, ... a node each
#   zones       zone-1, zone-2, ...: one for each node
#   volumes     class `local`, the default: 12 a node, of 10 GiB by name, each used once
#   names       services and pods by CoreDNS; further names by lines in the file `hosts`
#   registry    http://registry.e2e:5000 for pods, with the image pulled:1; a node's containerd looks for
#               mirrors in its /etc/containerd/certs.d, also called /run/containerd/hosts.d, which is
#               node-1/run/... here. A second one with a private image: see private.py
#
# Other than in a cluster that people run, etcd does not sync to disk, kubelets let everybody in their
# namespace in, there is no metrics server, and kernel settings that a kubelet wants are shown to it only.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source-path=SCRIPTDIR
. "$here/lib.sh"

# Kubernetes' own accounts by token: one for people, one for each node.
make_accounts() {
    local i token admin
    admin=$(openssl rand -hex 16)
    printf '%s,admin,admin,"system:masters"\n' "$admin" >"$dir/tokens.csv"
    kubeconfig admin "$admin"
    for i in $(nodes); do
        token=$(openssl rand -hex 16)
        printf '%s,system:node:node-%s,node-%s,"system:nodes"\n' "$token" "$i" "$i"
        kubeconfig "node-$i" "$token"
    done >>"$dir/tokens.csv"
    openssl genrsa -out "$dir/accounts.key" 2048 2>/dev/null
    chmod 600 "$dir/tokens.csv" "$dir/accounts.key"
}

# The address says who is meant; the certificate is checked once the API server has made it.
kubeconfig() {
    jq -n --arg user "$1" --arg token "$2" --arg server "https://$control_host:6443" \
        --arg ca "$dir/api/apiserver.crt" '{apiVersion: "v1", kind: "Config",
        "current-context": "e2e",
        clusters: [{name: "e2e", cluster: {server: $server, "certificate-authority": $ca}}],
        users: [{name: $user, user: {token: $token}}],
        contexts: [{name: "e2e", context: {cluster: "e2e", user: $user}}]}' >"$dir/$1.kubeconfig"
    chmod 600 "$dir/$1.kubeconfig"
}

# The image that holds a pod's namespaces.
make_pause() {
    mkdir -p "$dir/pause"
    gcc -Os -static -s -o "$dir/pause/pause" "$here/pause.c"
    printf 'USER 65535:65535\nENTRYPOINT ["/pause"]\n' >"$dir/pause.recipe"
    "$here/../../../deploy/images/archive.sh" "$dir/pause" "$pause_image" "$dir/pause.tar" \
        "$dir/pause.recipe"
}

# make_image NAME: of 3 MB that nobody else has, as NAME.tar.
make_image() {
    mkdir -p "$dir/$1-image"
    cp "$dir/pause/pause" "$dir/$1-image/"
    head -c 3000000 /dev/urandom >"$dir/$1-image/data"
    "$here/../../../deploy/images/archive.sh" "$dir/$1-image" "$1:1" "$dir/$1.tar" \
        "$dir/pause.recipe"
}

# Registries with an image each, which the machines reach through Shoal alone.
start_registries() {
    make_image pulled
    make_image private
    "$here/registry.sh" "$dir/pulled.tar" pulled:1 "$control_host:5000" "$dir/registry"
    start registry "$(PATH=$PATH:/usr/sbin command -v nginx)" -e stderr \
        -c "$dir/registry/nginx.conf"
    # It ends with all that it started.
    PATH=$PATH:/usr/sbin PYTHONDONTWRITEBYTECODE=1 start private \
        unshare --pid --fork --kill-child "$here/private.py" "$dir/private" "$control_host" \
        "$dir/private.tar"
    printf '%s registry.e2e private.e2e blobs.e2e\n' "$control_address" >>"$dir/hosts"
}

# One namespace with a bridge for the control plane, and one for every node with a link to it.
make_networks() {
    local i j family
    ip netns add "$name-0"
    ip -n "$name-0" link set lo up
    ip -n "$name-0" link add nodes type bridge
    ip -n "$name-0" link set nodes up
    for family in "${families[@]}"; do
        add_address 0 nodes "$(control_of "$family")" "$family"
    done
    for i in $(nodes); do
        ip netns add "$name-$i"
        ip -n "$name-$i" link set lo up
        ip -n "$name-$i" link add eth0 type veth peer name "node$i" netns "$name-0"
        ip -n "$name-0" link set "node$i" master nodes up
        ip -n "$name-$i" link set eth0 up
        for family in "${families[@]}"; do
            add_address "$i" eth0 "$(node_of "$family" "$i")" "$family"
            ip -n "$name-$i" "-$family" route add default via "$(control_of "$family")"
        done
    done
    for family in "${families[@]}"; do
        for i in 0 $(nodes); do
            for j in $(nodes); do
                [ "$i" = "$j" ] || ip -n "$name-$i" "-$family" \
                    route add "$(pods_of "$family" "$j")" via "$(node_of "$family" "$j")"
            done
        done
        # Services are reached from beside the cluster too: by way of the first node.
        ip -n "$name-0" "-$family" route add "$(services_of "$family")" via "$(node_of "$family" 1)"
    done
}

# add_address NODE DEVICE ADDRESS FAMILY: in use at once, though nobody else can have it.
add_address() {
    local flags=()
    [ "$4" = 4 ] || flags=(nodad)
    ip -n "$name-$1" address add "$3/$(machines_length "$4")" dev "$2" "${flags[@]}"
}

start_control_plane() {
    local flags=()
    [ "${USERS:-}" != assigned ] || flags=(--feature-gates=MutatingAdmissionPolicy=true
        --runtime-config=admissionregistration.k8s.io/v1beta1=true)
    start etcd "$bin/etcd" --name e2e --data-dir "$dir/etcd" --unsafe-no-fsync \
        --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
        --listen-peer-urls http://127.0.0.1:2380 --log-level warn \
        --initial-advertise-peer-urls http://127.0.0.1:2380 \
        --initial-cluster e2e=http://127.0.0.1:2380
    start kube-apiserver "$bin/kube-apiserver" --etcd-servers=http://127.0.0.1:2379 \
        --cert-dir="$dir/api" --bind-address="$control_address" --secure-port=6443 \
        --advertise-address="$control_address" --service-cluster-ip-range="$(in_all_families services_of)" \
        --authorization-mode=Node,RBAC --token-auth-file="$dir/tokens.csv" \
        --allow-privileged=true --enable-admission-plugins=NodeRestriction,OwnerReferencesPermissionEnforcement \
        --kubelet-preferred-address-types=InternalIP \
        --service-account-issuer=https://kubernetes.default.svc \
        --service-account-key-file="$dir/accounts.key" \
        --service-account-signing-key-file="$dir/accounts.key" "${flags[@]}"
    wait_for 60 "the API server" api_is_ready
    [ "${USERS:-}" != assigned ] || kubectl apply -f "$here/assigned-users.yaml" >/dev/null
    start kube-controller-manager "$bin/kube-controller-manager" \
        --kubeconfig="$dir/admin.kubeconfig" --bind-address=127.0.0.1 \
        --root-ca-file="$dir/api/apiserver.crt" --use-service-account-credentials=true \
        --service-account-private-key-file="$dir/accounts.key" --leader-elect=false \
        --node-monitor-grace-period=20s
    start kube-scheduler "$bin/kube-scheduler" --kubeconfig="$dir/admin.kubeconfig" \
        --bind-address=127.0.0.1 --leader-elect=false
    cat >"$dir/Corefile" <<COREFILE
.:53 {
    bind $control_address
    ready 127.0.0.1:8181
    errors
    hosts $dir/hosts {
        fallthrough
    }
    kubernetes cluster.local in-addr.arpa {
        kubeconfig $dir/admin.kubeconfig
        ttl 1
    }
}
COREFILE
    # Further names, one a line as in /etc/hosts: an origin's, for example.
    touch "$dir/hosts"
    start coredns "$bin/coredns" -conf "$dir/Corefile"
}

api_is_ready() {
    kubectl get --raw /readyz >/dev/null
}

start_node() {
    local i=$1
    mkdir -p "$dir/node-$i"
    for controller in /sys/fs/cgroup/*/; do
        mkdir -p "$controller$name/node-$i" 2>/dev/null || true
    done
    # The cpuset controller lets nobody in before it has processors and memory.
    local up=/sys/fs/cgroup/cpuset part
    for part in "$name" "node-$i"; do
        for file in cpuset.cpus cpuset.mems; do
            [ ! -e "$up/$file" ] || cat "$up/$file" >"$up/$part/$file"
        done
        up+=/$part
    done
    setsid nsenter --net="/run/netns/$name-$i" \
        unshare --mount --pid --fork --kill-child --mount-proc \
        "$here/node.sh" "$i" >"$dir/node-$i.log" 2>&1 </dev/null &
    printf '%s\n' "$!" >"$dir/node-$i.pid"
}

node_is_ready() {
    [ "$(kubectl get node "node-$1" -o jsonpath='{.status.conditions[?(@.type=="Ready")].status}' \
        2>/dev/null)" = True ]
}

# Volumes of a fixed number on the nodes, since nothing here makes them on demand.
make_volumes() {
    local i n
    for i in "$@"; do
        for n in $(seq "$VOLUMES"); do
            mkdir -p "$dir/volumes/node-$i/$n"
            volume "$i" "$n"
        done
    done >"$dir/volumes.yaml"
    kubectl apply -f "$here/storage-class.yaml" -f "$dir/volumes.yaml" >/dev/null
}

volume() {
    cat <<YAML
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: node-$1-$2
spec:
  capacity:
    storage: 10Gi
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Retain
  storageClassName: local
  local:
    path: $dir/volumes/node-$1/$2
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions:
            - {key: kubernetes.io/hostname, operator: In, values: [node-$1]}
YAML
}

up() {
    [ "$(id -u)" -eq 0 ] || give_up "namespaces and mounts need root"
    [ ! -e "$dir" ] || give_up "$dir is there already: end that cluster first with: $0 down"
    local program i
    for program in containerd runc ctr iptables ip openssl jq nsenter gcc docker-registry skopeo; do
        command -v "$program" >/dev/null 2>&1 || give_up "$program is missing"
    done
    mkdir -p "$dir/log"
    "$here/../control-plane/build.sh" >"$dir/bin"
    "$here/../control-plane/build.sh" kubelet kube-proxy coredns >/dev/null
    bin=$(<"$dir/bin")
    printf '%s\n' "$NODES" >"$dir/nodes"
    printf '%s\n' "$IPV6" >"$dir/ipv6"
    make_pause
    make_accounts
    make_networks
    start_registries
    start_control_plane
    for i in $(nodes); do
        start_node "$i"
    done
    for i in $(nodes); do
        wait_for 90 "node-$i" node_is_ready "$i"
    done
    # shellcheck disable=SC2046 # numbers
    make_volumes $(nodes)
    kubectl get nodes -o wide >&2
    printf 'KUBECONFIG=%s\n' "$dir/admin.kubeconfig"
}

load() {
    local i
    printf '%s\n' "$@" >>"$dir/images"
    for i in $(nodes); do
        load_on "$i" "$@"
    done
}

load_on() {
    local i=$1 image
    shift
    for image in "$@"; do
        ctr --address "$dir/node-$i/containerd.sock" --namespace k8s.io images import "$image" >&2
    done
}

lose() {
    # First its cable: a machine without power does not even refuse connections.
    ip -n "$name-0" link set "node$1" down
    kill -KILL "$(<"$dir/node-$1.pid")"
    rm "$dir/node-$1.pid"
    # Its last processes write for another moment.
    wait_for 20 "the end of node-$1" rm -rf "$dir/node-$1" "$dir/volumes/node-$1"
}

renew() {
    local i=$1 images volumes
    [ ! -e "$dir/node-$i.pid" ] || give_up "node-$i runs: end it first with: $0 lose $i"
    # Nobody can use the volumes that were there.
    mapfile -t volumes < <(kubectl get persistentvolumes --output=name | grep "/node-$i-")
    kubectl delete --timeout=60s "${volumes[@]}" >&2
    # The network namespace has outlived the machine, with the host ports of its pods.
    ip netns exec "$name-$i" iptables -t nat -F
    ip netns exec "$name-$i" iptables -t nat -X
    [ "$IPV6" = no ] || ip netns exec "$name-$i" sh -c 'ip6tables -t nat -F && ip6tables -t nat -X'
    ip -n "$name-0" link set "node$i" up
    start_node "$i"
    wait_for 90 "node-$i" node_is_ready "$i"
    mapfile -t images <"$dir/images"
    load_on "$i" "${images[@]}"
    make_volumes "$i"
}

# A real registry that a test can stop for good.
start_own_registry() {
    local image address=$control_host:5010
    stop_own_registry
    mkdir -p "$dir/own-registry"
    jq -n --arg addr "$address" --arg data "$dir/own-registry/data" \
        '{version: 0.1, http: {$addr}, storage: {filesystem: {rootdirectory: $data}}}' \
        >"$dir/own-registry/config.yml"
    start own-registry docker-registry serve "$dir/own-registry/config.yml"
    wait_for 30 "the registry" in_cluster curl -sf --noproxy '*' -o /dev/null "http://$address/v2/"
    for image in pinned unpinned mirrored; do
        make_image "$image"
        in_cluster skopeo copy --quiet --insecure-policy --dest-tls-verify=false \
            "docker-archive:$dir/$image.tar" "docker://$address/$image:1"
    done
}

stop_own_registry() {
    local file=$dir/log/own-registry.pid
    [ ! -e "$file" ] || kill -KILL "$(<"$file")" 2>/dev/null || true
    rm -rf "$file" "$dir/own-registry"
}

down() {
    local file i controller
    for file in "$dir"/node-*.pid "$dir"/log/*.pid; do
        [ ! -e "$file" ] || kill -KILL "$(<"$file")" 2>/dev/null || true
    done
    for i in 0 $(nodes); do
        ip netns delete "$name-$i" 2>/dev/null || true
    done
    # What ran in a cgroup is gone a moment after the one that started it.
    for controller in /sys/fs/cgroup/*/"$name"; do
        for _ in 1 2 3 4 5 6 7 8 9 10; do
            find "$controller" -depth -type d -exec rmdir {} \; 2>/dev/null || true
            [ -d "$controller" ] || break
            sleep 0.5
        done
    done
    rm -rf "$dir"
}

case ${1:-} in
up) up ;;
load) shift && load "$@" ;;
lose) lose "$2" ;;
renew) renew "$2" ;;
registry) "$2_own_registry" ;;
run) shift && in_cluster "$@" ;;
down) down ;;
*) sed -n '/^#   /s/^# *//p' "${BASH_SOURCE[0]}" >&2 && exit 64 ;;
esac
