#!/usr/bin/env bash
# Tests what the scripts of `make try-kubernetes`, `make publish`, `make images` and `make packages` decide
# before they build. A real API server and a real registry run in the test's own network namespace.
# BINARIES is an empty folder, so a script that decides to go on ends where it would build.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. ci/programs.sh
. deploy/target.sh

if [ "${1:-}" != --inside ]; then
    [ "$EUID" -eq 0 ] || exec ci/skip.sh decisions "needs root for a network namespace"
    programs=$(operator/tests/control-plane/build.sh etcd kube-apiserver kubectl)
    helm=$(find_helm || printf '%s/helm' "$(operator/tests/control-plane/tools.sh)")
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    # The servers end with the PID namespace. The caller's contexts, logins and variables stay outside.
    env -i HOME="$work" PATH="$programs:${helm%/*}:$PATH" \
        unshare --net --pid --fork --kill-child --mount-proc deploy/checks/decisions.sh --inside
    exit
fi

. deploy/profile.sh
readonly START_SECONDS_MAX=300 PROCEEDS='has no program shoal' LOCAL_REGISTRY=127.0.0.1:5000
readonly PRIVATE_REGISTRY=127.0.0.1:5001
# shellcheck disable=SC2016 # a bcrypt hash of the password
readonly PASSWORD=pw PASSWORD_HASH='$2b$04$9oUenI0DKAuBEnCq8wbicOQhEBVqG2IKbFAr5LzgS2GwUhr3L/.wy'
work=$HOME
export KUBECONFIG=$work/kubeconfig BINARIES=$work/empty
try=deploy/try/run.sh
publish=(deploy/publish.sh "$work/out")
failures=0

# expect NAME TEXT [VARIABLE=VALUE...] COMMAND...: the command fails, and prints TEXT. It gets as far as
# the build only if TEXT says so. ANSWER is its input.
expect() {
    local output
    if ! output=$(env "${@:3}" 2>&1 <<<"${ANSWER:-}") && [[ $output == *"$2"* ]] &&
        [[ $2 == "$PROCEEDS" || $output != *"$PROCEEDS"* ]]; then
        printf 'ok    %s\n' "$1"
    else
        printf 'FAULT %s: expected a failure with "%s", got:\n%s\n' "$1" "$2" "$output"
        failures=$((failures + 1))
    fi
}

# expect_text NAME TEXT OUTPUT: the output contains TEXT.
expect_text() {
    if [[ $3 == *"$2"* ]]; then
        printf 'ok    %s\n' "$1"
    else
        printf 'FAULT %s: expected "%s", got:\n%s\n' "$@"
        failures=$((failures + 1))
    fi
}

start_servers() {
    local token
    ip link set lo up
    token=$(openssl rand -hex 16)
    printf '%s,admin,admin,system:masters\n' "$token" >"$work/tokens"
    openssl genrsa -out "$work/key" 2048
    jq -n --arg addr "$LOCAL_REGISTRY" '{version: 0.1, http: {$addr}, storage: {inmemory: {}}}' >"$work/registry.yml"
    docker-registry serve "$work/registry.yml" &
    printf 'user:%s\n' "$PASSWORD_HASH" >"$work/users"
    jq --arg addr "$PRIVATE_REGISTRY" --arg path "$work/users" \
        '.http = {$addr} | .auth.htpasswd = {realm: "test", $path}' "$work/registry.yml" >"$work/private.yml"
    docker-registry serve "$work/private.yml" &
    etcd --data-dir "$work/etcd" --unsafe-no-fsync &
    kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir="$work/api" --bind-address=127.0.0.1 \
        --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --token-auth-file="$work/tokens" \
        --service-account-issuer=test --service-account-key-file="$work/key" \
        --service-account-signing-key-file="$work/key" &
    kubectl config set-cluster test --server=https://127.0.0.1:6443 --certificate-authority="$work/api/apiserver.crt"
    kubectl config set-credentials admin --token="$token"
    # The name must not make the cluster count as kind.
    kubectl config set-context kind-test --cluster=test --user=admin
    until kubectl --context kind-test get --raw /readyz && curl -s "$LOCAL_REGISTRY" && curl -s "$PRIVATE_REGISTRY"; do
        ((SECONDS < START_SECONDS_MAX)) || return
        sleep 1
    done
}

# add_node JQ_FILTER: registers a Kubernetes node, changed by the filter.
add_node() {
    jq -n --arg architecture "$architecture" --arg name "${HOSTNAME,,}" \
        '{apiVersion: "v1", kind: "Node", metadata: {$name}, status: {nodeInfo: {$architecture}}} | '"$1" |
        kubectl create --validate=false --filename - >/dev/null
}

replace_nodes() {
    kubectl delete nodes --all >/dev/null
    add_node "$1"
}

test_contexts() {
    expect "no context" "no current context" "$try"
    # Root can read every file, but not a folder as a file.
    expect "unreadable configuration" "cannot read its configuration" KUBECONFIG="$work" "$try"
    kubectl config use-context kind-test >/dev/null
    expect "unknown context" 'no context "other"' CONTEXT=other "$try"
    add_node .
    expect "unknown kind of cluster" "set REGISTRY" CONFIRM=kind-test "$try"
    expect "two ways for images" "unset one" LOAD=true REGISTRY="$LOCAL_REGISTRY" "$try"
    expect "no storage class" "no default storage class" LOAD=true "$try"
    kubectl create --validate=false --filename operator/tests/e2e/storage-class.yaml >/dev/null
}

test_platforms() {
    local target
    mkdir "$work/mac"
    printf '#!/bin/sh\necho Darwin\n' >"$work/mac/uname"
    chmod +x "$work/mac/uname"
    for target in try-kubernetes publish images packages; do
        expect "$target on a Mac" "but this is Darwin" PATH="$work/mac:$PATH" make "$target"
    done
}

test_consent() {
    local -a terminal=(LOAD=true script --quiet --return --command "$try" /dev/null)
    ANSWER=y expect "no terminal" "set CONFIRM=kind-test" LOAD=true "$try"
    expect "consent for another context" 'CONFIRM is "other"' LOAD=true CONFIRM=other "$try"
    expect "empty answer" "nothing was installed" "${terminal[@]}"
    expect "refusals create nothing" NotFound kubectl get namespace shoal-try
    ANSWER=y expect "consent at a terminal" "$PROCEEDS" "${terminal[@]}"
    expect "consent by name" "$PROCEEDS" REGISTRY="$LOCAL_REGISTRY" PLAIN_HTTP=1 CONFIRM=kind-test "$try"
}

test_registries() {
    expect "trial: registry without TLS" "set PLAIN_HTTP=1" REGISTRY="$LOCAL_REGISTRY" CONFIRM=kind-test "$try"
    local -x REGISTRY=$PRIVATE_REGISTRY/team PLAIN_HTTP=1
    expect "trial: no login" "needs a login" CONFIRM=kind-test "$try"
    expect "no login" "needs a login" "${publish[@]}"
    expect "wrong password" "cannot log in" REGISTRY_USER=user REGISTRY_PASSWORD=wrong "${publish[@]}"
    expect "login for one run" "$PROCEEDS" REGISTRY_USER=user REGISTRY_PASSWORD="$PASSWORD" "${publish[@]}"
    skopeo login --tls-verify=false --username user --password "$PASSWORD" "$PRIVATE_REGISTRY" >/dev/null
    expect "stored login" "$PROCEEDS" "${publish[@]}"
}

# render_trial REGISTRY: prints the cluster that a trial would install on the current Kubernetes nodes.
render_trial() {
    kubectl get nodes --output json | jq --arg registry "$1" --from-file deploy/try/values.jq |
        helm template "$work/chart" --kube-version 1.33.0 --values deploy/try/values.yaml --values - \
            --show-only templates/cluster.yaml
}

# list_problems IMAGE REASON: prints what a trial with the tag `new` concludes from a waiting container.
list_problems() {
    jq -n --arg image "$1" --arg reason "$2" \
        '{items: [{status: {containerStatuses: [{$image, state: {waiting: {$reason}}}]}}]}' |
        jq -c --arg tag new --from-file deploy/try/problems.jq
}

test_pods() {
    expect_text "loaded images are never pulled" "pullPolicy: Never" "$(render_trial '')"
    expect_text "pushed images are pulled" "pullPolicy: IfNotPresent" "$(render_trial "$LOCAL_REGISTRY")"
    replace_nodes '.metadata.labels["minikube.k8s.io/primary"] = "true"'
    expect_text "volumes on minikube" 'minikube.k8s.io/primary: "true"' "$(render_trial '')"
    expect_text "missing image" '"fatal":true' "$(list_problems shoal:new ErrImageNeverPull)"
    expect_text "missing image of an earlier run" '[]' "$(list_problems shoal:old ErrImageNeverPull)"
    expect_text "failed pull" image.pullSecrets "$(list_problems shoal:new ImagePullBackOff)"
}

test_clusters() {
    local k3s='.status.nodeInfo.kubeletVersion = "v1.34.1+k3s1"'
    replace_nodes '.spec.providerID = "kind://docker/one/one-control-plane"'
    expect kind "kind load image-archive --name one\`" "$try"
    replace_nodes '.metadata.labels["minikube.k8s.io/name"] = "two"'
    expect minikube "minikube --profile two image load" "$try"
    replace_nodes "$k3s"
    expect k3s "k3s ctr --namespace k8s.io images import" "$try"
    add_node "$k3s"' | .metadata.name += "-2"'
    expect "k3s on two machines" "is not kind" "$try"
    replace_nodes "$k3s"' | .metadata.name += "-2"'
    expect "k3s on another machine" "is not kind" "$try"
    helm template other "$work/chart" --kube-version 1.33.0 --show-only templates/operator/deployment.yaml |
        kubectl create --validate=false --filename - >/dev/null
    expect "another operator" "already runs in the namespace default" LOAD=true CONFIRM=kind-test "$try"
    replace_nodes '.status.nodeInfo.architecture = "s390x"'
    expect "another architecture" "nodes are s390x" LOAD=true CONFIRM=kind-test "$try"
}

test_publishing() {
    local registry version
    version=$(print_workspace_version)
    for registry in '' /team/shoal team/shoal "http://$LOCAL_REGISTRY"; do
        expect "registry \"$registry\"" "give a host" REGISTRY="$registry" "${publish[@]}"
    done
    local -x REGISTRY=$LOCAL_REGISTRY/Team PLAIN_HTTP=1
    expect "tag of another version" "use the tag v$version" RELEASE_TAG=v0.0.1 "${publish[@]}"
    expect "half a login" "set both" REGISTRY_USER=user "${publish[@]}"
    expect "TLS by default" "cannot query" PLAIN_HTTP= "${publish[@]}"
    expect "new version" "$PROCEEDS" RELEASE_TAG="v$version" "${publish[@]}"
    helm package "$work/chart" --version "$version" --destination "$work" >/dev/null
    helm push --plain-http "$work/shoal-$version.tgz" "oci://${REGISTRY,,}/charts"
    expect "published version" "already published" "${publish[@]}"
    expect "new version in a flat registry" "$PROCEEDS" FLAT=1 "${publish[@]}"
    cp -R "$work/chart" "$work/flat"
    sed -i 's/^name: shoal$/name: shoal-chart/' "$work/flat/Chart.yaml"
    helm package "$work/flat" --version "$version" --destination "$work" >/dev/null
    helm push --plain-http "$work/shoal-chart-$version.tgz" "oci://${REGISTRY,,}"
    expect "published version in a flat registry" "already published" FLAT=1 "${publish[@]}"
    expect_text "labels of the renamed chart" "[shoal]" \
        "[$(helm template "$work/flat" --kube-version 1.33.0 | sed -n 's|^ *app.kubernetes.io/name: ||p' | sort -u)]"
}

# These functions contact no registry.
test_docker_hub() {
    local -a call=(bash -c '. deploy/registry.sh && check_registry && print_chart_url')
    expect_text "chart on Docker Hub" oci://registry-1.docker.io/team/shoal-chart "$(REGISTRY=docker.io/team "${call[@]}")"
    expect "Docker Hub without an account" "needs an account" REGISTRY=docker.io "${call[@]}"
    expect "Docker Hub with a path" "no further path" REGISTRY=docker.io/team/shoal "${call[@]}"
}

start_servers >"$work/servers.log" 2>&1 || { tail -n 30 "$work/servers.log" && exit 1; }
# For skopeo only: a registry would read this variable as its own configuration.
export REGISTRY_AUTH_FILE=$work/logins.json
cp -RL deploy/helm/shoal "$work/chart"
test_platforms
test_contexts
test_consent
test_registries
test_pods
test_clusters
test_publishing
test_docker_hub
for kind in images packages; do
    expect "$kind: unknown profile" "use dist, release, dev or quick" PROFILE=fast "deploy/$kind/build.sh" "$work/out"
done
[ "$failures" -eq 0 ]
