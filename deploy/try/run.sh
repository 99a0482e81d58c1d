#!/usr/bin/env bash
# Installs Shoal with a demo origin in a Kubernetes cluster, and shows a hit: `make try-kubernetes`.
# Nothing is built or changed before you agree. With --json, the result is printed as JSON.
#
#   CONTEXT=name     the kubectl context; the current one by default
#   CONFIRM=name     install without asking, if the context has this name
#   REGISTRY=host/path   push the images there; with PLAIN_HTTP=1 if it has no TLS
#   LOAD=command     load the images with this command, which gets one archive as its last argument
#   VALUES=file      further values for the chart
#   PROFILE=quick    or dev, release or dist; BINARIES=folder takes programs that are already built
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
deploy/platform.sh
export PROFILE=${PROFILE:-quick}
. ci/programs.sh
. deploy/profile.sh
. deploy/registry.sh
. deploy/target.sh

# The name of the namespace, the release and the cluster.
readonly NAME=shoal-try
readonly PROGRAMS=(shoal shoal-operator)
readonly OBJECT=o/1000000/hello
readonly READY_SECONDS_MAX=600 REQUEST_SECONDS_MAX=20 HIT_ATTEMPTS_MAX=20
# A pod of an earlier run reports a missing image until its kubelet checks again.
readonly IMAGE_SECONDS_MAX=45
readonly K3S_REMEDY='With k3s, run:
  (umask 077; sudo cat /etc/rancher/k3s/k3s.yaml >~/k3s.yaml) && export KUBECONFIG=~/k3s.yaml'

get() {
    "${kubectl[@]}" --request-timeout="${REQUEST_SECONDS_MAX}s" get "$@"
}

# Every later command names the context, because the current one may change during the build.
select_context() {
    command -v kubectl >/dev/null || fail 69 "kubectl is missing: install it"
    kubectl config view >/dev/null ||
        fail 66 "kubectl cannot read its configuration: set KUBECONFIG to a file that you can read. $K3S_REMEDY"
    context=${CONTEXT:-$(kubectl config current-context 2>/dev/null)} ||
        fail 64 "kubectl has no current context: start a cluster, or set KUBECONFIG or CONTEXT"
    kubectl=(kubectl --context "$context" -n "$NAME")
    server=$("${kubectl[@]}" config view --minify --output 'jsonpath={.clusters[0].cluster.server}' 2>/dev/null) ||
        fail 64 "there is no context \"$context\": set CONTEXT to one of \`kubectl config get-contexts\`"
    [ "${CONFIRM:-$context}" = "$context" ] ||
        fail 64 "CONFIRM is \"$CONFIRM\", but the context is \"$context\": correct CONFIRM or CONTEXT"
    helm=$(find_helm)
    nodes=$(get nodes --output json) ||
        fail 69 "cannot list the Kubernetes nodes of \"$context\": start that cluster, or set CONTEXT"
}

# Sets `loader` to the command that imports an archive. The Kubernetes nodes identify the kind of
# cluster, since a context can have any name.
select_loader() {
    local kind cluster
    read -r kind cluster < <(jq -r --arg host "${HOSTNAME,,}" '(.items | length) as $count | .items[0]
        | (.spec.providerID // "" | split("/")) as $provider
        | .metadata.labels["minikube.k8s.io/name"] as $minikube
        | if $provider[0] == "kind:" then "kind \($provider[3])"
          elif $minikube then "minikube \($minikube)"
          elif $count == 1 and .metadata.name == $host
              and (.status.nodeInfo.kubeletVersion | contains("+k3s")) then "k3s"
          else "other" end' <<<"$nodes")
    case $kind in
    kind) loader=(kind load image-archive --name "$cluster") ;;
    minikube) loader=(minikube --profile "$cluster" image load) ;;
    k3s) loader=(k3s ctr --namespace k8s.io images import) ;;
    *) fail 64 "the context \"$context\" is not kind, minikube, or k3s on this machine alone:" \
        "set REGISTRY to a registry that it can pull from, or LOAD to a command that imports an image archive" ;;
    esac
}

select_delivery() {
    read -ra loader <<<"${LOAD:-}"
    if [ -n "$registry" ]; then
        [ "${#loader[@]}" -eq 0 ] || fail 64 "both REGISTRY and LOAD are set: unset one"
        check_registry
        # Only the errors of this query matter: they would otherwise appear after the build.
        is_in_registry "shoal:$(print_workspace_version)" || true
        delivery="pushed to $registry"
        return
    fi
    [ "${#loader[@]}" -gt 0 ] || select_loader
    command -v "${loader[0]}" >/dev/null ||
        fail 69 "cannot run \`${loader[*]}\`: put ${loader[0]} on PATH, or set LOAD or REGISTRY"
    [ "${loader[0]}" != k3s ] || [ "$EUID" -eq 0 ] || loader=(sudo "${loader[@]}")
    delivery="loaded with \`${loader[*]}\`"
}

# Finds what would otherwise fail only after the build, or harm another installation.
check_cluster() {
    local found
    found=$(jq -r '[.items[].status.nodeInfo.architecture] | unique | join(" and ")' <<<"$nodes")
    [ "$found" = "$architecture" ] || fail 64 "the images would be for $architecture, but the Kubernetes" \
        "nodes are ${found:-missing}: use another cluster, or TARGET=aarch64-unknown-linux-gnu for arm64"
    found=$(get deployments --all-namespaces --field-selector "metadata.namespace!=$NAME" \
        --selector app.kubernetes.io/name=shoal,app.kubernetes.io/component=operator \
        --output 'jsonpath={.items[*].metadata.namespace}')
    [ -z "$found" ] || fail 64 "Shoal's operator already runs in the namespace $found, and a trial would" \
        "replace its CRDs: use another cluster, or add a release as in docs/kubernetes.md"
    "$helm" --kube-context "$context" list --namespace "$NAME" >/dev/null ||
        fail 69 "Helm cannot use the context \"$context\": set KUBECONFIG. $K3S_REMEDY"
    found=$(get --raw /version | jq -r .gitVersion)
    "$helm" template "$NAME" "${chart[@]}" --kube-version "$found" --show-only templates/cluster.yaml \
        >"$work/cluster.yaml"
    found=$(get storageclasses \
        --output 'jsonpath={.items[*].metadata.annotations.storageclass\.kubernetes\.io/is-default-class}')
    [[ $found == *true* ]] || grep -q storageClassName: "$work/cluster.yaml" ||
        fail 64 "the super-nodes need volumes, but there is no default storage class:" \
            "set cluster.spec.superNodes.storage.storageClassName in a file, and pass it as VALUES"
}

ask_for_consent() {
    local answer=''
    cat <<END
Context:   $context ($server)
Images:    ${PROGRAMS[*]}, $delivery
Installs:  the operator, a cache cluster and a demo origin in the namespace $NAME;
           CRDs, roles and an admission policy for the whole Kubernetes cluster
END
    [ -z "${CONFIRM:-}" ] || return 0
    [ -t 0 ] || fail 64 "nothing was installed: there is no terminal to ask at, so set CONFIRM=$context"
    read -rp "Install into $context? [y/N] " answer || true
    [[ ${answer,,} =~ ^y(es)?$ ]] || fail 1 "nothing was installed"
}

# The tag depends on the programs, so that a changed program replaces the pods, and a trial never
# overwrites a release's image.
deliver_images() {
    local program
    printf '\n== Building the images\n'
    provide_binaries "${PROGRAMS[@]}"
    tag=$(print_workspace_version)-try.$(cd "$binaries" && cat "${PROGRAMS[@]}" | sha256sum | cut -c1-12)
    BINARIES=$binaries BUILDER=archive IMAGE_TAG=$tag REGISTRY='' deploy/images/build.sh "$work" "${PROGRAMS[@]}"
    for program in "${PROGRAMS[@]}"; do
        if [ -n "$registry" ]; then
            push_image "$work/$program.tar" "$program:$tag"
        else
            "${loader[@]}" "$work/$program.tar"
        fi
    done
}

# After an upgrade, a status counts only once it describes the new generation.
list_unready() {
    get deployments,cacheclusters,cachepools,cachesites --output json | jq -r '[.items[]
        | select(.status.observedGeneration != .metadata.generation or
            if .kind == "Deployment"
            then [.status | .replicas, .updatedReplicas, .readyReplicas] - [.spec.replicas] != []
            else all(.status.conditions[]?; .type != "Ready" or .status != "True") end)
        | "\(.kind | ascii_downcase)/\(.metadata.name)"] | join(" ")'
}

wait_until_ready() {
    local started=$SECONDS unready problems reported=''
    while ((SECONDS - started < READY_SECONDS_MAX)); do
        unready=$(list_unready) || unready="the API server"
        [ -n "$unready" ] || return 0
        problems=$(get pods --output json | jq --arg tag "$tag" --from-file deploy/try/problems.jq) || problems='[]'
        if ((SECONDS - started >= IMAGE_SECONDS_MAX)) && jq -e 'any(.fatal)' <<<"$problems" >/dev/null; then
            fail 1 "a Kubernetes node lacks the images that were $delivery:" \
                "check that command and the node's free disk space, or set REGISTRY. To remove the trial: $removal"
        fi
        unready+=$(jq -r 'map("\n       \(.text)") | join("")' <<<"$problems")
        [ "$unready" = "$reported" ] || printf '%3d s: waiting for %s\n' "$((SECONDS - started))" "$unready"
        reported=$unready
        sleep 3
    done
    get pods,persistentvolumeclaims || true
    fail 1 "not ready after $READY_SECONDS_MAX s: \`${kubectl[*]} describe cachecluster,pods\` shows why." \
        "To remove the trial: $removal"
}

# Sets `address` to a free local port that leads to one node.
forward_port() {
    local started=$SECONDS
    "${kubectl[@]}" port-forward --address 127.0.0.1 "service/$NAME" :80 >"$work/forward" &
    forwarder=$!
    until address=$(grep -som 1 '127\.0\.0\.1:[0-9]*' "$work/forward"); do
        ((SECONDS - started < REQUEST_SECONDS_MAX)) ||
            fail 1 "Shoal is ready, but kubectl forwards no port: check your permission for pods/portforward"
        sleep 0.5
    done
}

request_until_hit() {
    local attempt host
    host=$(get cachesite "$NAME-demo" --output 'jsonpath={.spec.hosts[0]}')
    for ((attempt = 1; attempt <= HIT_ATTEMPTS_MAX; attempt++)); do
        response=$(curl -sSD- -o /dev/null -H "Host: $host" --noproxy '*' --max-time "$REQUEST_SECONDS_MAX" \
            "http://$address/$OBJECT" | tr -d '\r') || response=''
        cache_status=$(sed -n 's/^cache-status: //Ip' <<<"$response")
        printf 'request %d: %s\n' "$attempt" "${cache_status:-failed}"
        if [[ $response == 'HTTP/1.1 200'* && $cache_status == *'; hit'* ]]; then
            # When both commands are pasted, curl starts before kubectl listens.
            request="curl -sD- -o /dev/null --retry 5 --retry-connrefused -H 'Host: $host' http://127.0.0.1:8080/$OBJECT"
            return
        fi
        sleep 1
    done
    fail 1 "none of $HIT_ATTEMPTS_MAX requests was a hit: see \`${kubectl[*]} logs service/$NAME\`"
}

# quote WORD...: prints a command that can be pasted into a shell.
quote() {
    printf '%q ' "$@" | sed 's/ $//'
}

print_text() {
    cat <<END

$response

To send this request yourself:
  $port_forward &
  $request
To see the status page at http://127.0.0.1:9400/:
  $(quote "${kubectl[@]}") port-forward service/$NAME-super 9400
To remove everything except the CRDs and the images:
  $removal
END
}

print_json() {
    jq -n --arg context "$context" --arg namespace "$NAME" --arg tag "$tag" --arg remove "$removal" \
        --arg request "$request" --arg port_forward "$port_forward" --arg cache_status "$cache_status" \
        '{$context, $namespace, $tag, $port_forward, $request, $cache_status, $remove}'
}

case $* in
'') format=text ;;
--json) format=json ;;
-h | --help) exec sed -n '2,/^set /s/^# \?//p' deploy/try/run.sh ;;
*) fail 64 "unknown argument $*: see --help" ;;
esac
work=$(mktemp -d)
forwarder=''
trap 'rm -rf "$work"; [ -z "$forwarder" ] || kill "$forwarder" 2>/dev/null || true' EXIT
# Helm would log every symbolic link of the chart's folder.
cp -RL deploy/helm/shoal "$work/chart"
chart=("$work/chart" --values deploy/try/values.yaml --values "$work/values.json" ${VALUES:+--values "$VALUES"}
    --set-string "registry=$registry")
{
    command -v curl >/dev/null || fail 69 "curl is missing: install it"
    select_context
    select_delivery
    jq --arg registry "$registry" --from-file deploy/try/values.jq <<<"$nodes" >"$work/values.json"
    check_cluster
    ask_for_consent
    deliver_images
    removal="$(quote "$helm" --kube-context "$context" -n "$NAME" uninstall "$NAME") && "
    removal+=$(quote kubectl --context "$context" delete namespace "$NAME")
    printf '\n== Installing the chart\n'
    "$helm" --kube-context "$context" upgrade --install "$NAME" "${chart[@]}" --namespace "$NAME" \
        --create-namespace --set-string "image.tag=$tag,operator.image.tag=$tag" >/dev/null
    wait_until_ready
    printf '\n== Requesting an object\n'
    port_forward="$(quote "${kubectl[@]}") port-forward service/$NAME 8080:80"
    forward_port
    request_until_hit
} >&2
if [ "$format" = json ]; then print_json; else print_text; fi
