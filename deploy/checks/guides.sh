#!/usr/bin/env bash
# Follows the two Helm guides of the manual on two real Kubernetes nodes; guides/follow.py has the steps.
# This script provides what the guides ask of their reader: a cluster, Shoal's images under the guides'
# registry, an ingress proxy, and a stand-in for Docker Hub. The cluster's networks have no way out.
#
#   BINARIES   a folder with `shoal` and `shoal-operator`; default: those of `make build`
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. ci/programs.sh
. deploy/profile.sh

[ "$EUID" -eq 0 ] || exec ci/skip.sh guides "kubelets need root"
# Hosted runners have version 2, so this is no failure in CI either.
[ -d /sys/fs/cgroup/cpuset ] || CI='' exec ci/skip.sh guides "operator/tests/e2e/cluster.sh needs cgroups of version 1"
traefik=$(from_path traefik 'Version: +3\.' version || from_conda traefik traefik=3.7.1) ||
    exec ci/skip.sh guides "Traefik is missing: put Traefik 3 on PATH, or install micromamba"
helm=$(find_helm)
binaries=${BINARIES:-${CARGO_TARGET_DIR:-target}/debug}
PATH=$PATH:/usr/sbin:/sbin
e2e=$PWD/operator/tests/e2e
work=$(mktemp -d)
export SHOAL_E2E_DIR=$work/cluster SHOAL_E2E_NAME=shoal-guides-$$ NODES=2 VOLUMES=8 IPV6=no
trap 'wait "${packing:-$$}" 2>/dev/null || true; "$e2e/cluster.sh" down; rm -rf "$work"' EXIT
hub=$(sed -n '/^\[registry\]/,/^$/s|^origin = "https://\(.*\)"|\1|p' cache-node/http/src/config/presets.toml)

make_certificate() { # HOST
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj "/CN=$1" \
        -addext "subjectAltName=DNS:$1" -addext basicConstraints=critical,CA:FALSE \
        -keyout "$work/$1.key" -out "$work/$1.crt" 2>/dev/null
}

# Shoal's images trust the stand-in, and containerd does not. So a pull succeeds only through the mirror.
pack_images() {
    local program
    for program in shoal shoal-operator; do
        deploy/images/rootfs.sh "$binaries/$program" "$work/rootfs"
        cat "$work/$hub.crt" >>"$work/rootfs/etc/ssl/certs/ca-certificates.crt"
        deploy/images/archive.sh "$work/rootfs" "registry.example.com/team/$program:$(print_workspace_version)" \
            "$work/$program.tar" "deploy/images/$program/Containerfile"
    done
    "$e2e/pack.sh" "$(command -v nginx)" "$work/nginx.tar"
}

# It serves the cluster's image of random bytes under the name that the guide pins.
start_hub() {
    "$e2e/registry.sh" "$dir/pulled.tar" library/nginx:1.27 "$control_host:443 ssl" "$work/hub"
    sed -i "/^http {/a ssl_certificate $work/$hub.crt; ssl_certificate_key $work/$hub.key;" "$work/hub/nginx.conf"
    start hub nginx -e stderr -c "$work/hub/nginx.conf"
    printf '%s %s\n' "$control_address" "$hub" >>"$dir/hosts"
}

# Traefik runs beside the nodes, which saves an image. It connects from an address in the pods' range.
start_ingress() {
    local i address=10.232.0.1
    in_cluster ip address add "$address/32" dev lo
    for i in $(nodes); do
        in_cluster ip route replace "$(pods_of 4 "$i")" via "$(node_of 4 "$i")" src "$address"
    done
    start traefik env -i KUBECONFIG="$dir/admin.kubeconfig" "$traefik" --providers.kubernetesingress=true \
        --entrypoints.https.address=127.0.0.1:443 --entrypoints.https.http.tls=true \
        --global.checknewversion=false --global.sendanonymoususage=false
    printf '%s\n' 'resolve shop.example.com:443:127.0.0.1' "cacert $work/shop.example.com.crt" \
        'max-time 30' >"$work/.curlrc"
}

make_certificate shop.example.com
make_certificate "$hub"
pack_images &
packing=$!
"$e2e/cluster.sh" up >"$work/up.log" 2>&1 || { cat "$work/up.log" && exit 1; }
# shellcheck source=operator/tests/e2e/lib.sh
. "$e2e/lib.sh"
start_hub
start_ingress
wait "$packing"
# The shell would report their end as a failure.
disown -a
"$e2e/cluster.sh" load "$work"/*.tar 2>"$work/load.log" || { cat "$work/load.log" && exit 1; }
printf 'the cluster is up after %s s\n' "$SECONDS"
ln -s "$PWD/deploy" "$work/deploy"
in_cluster env -i -C "$work" HOME="$work" KUBECONFIG="$dir/admin.kubeconfig" \
    PATH="$bin:${helm%/*}:$PWD/deploy:$PATH" "$PWD/deploy/checks/guides/follow.py" "$(all_pods_of 4)"
