#!/usr/bin/env bash
# The proof that nothing fails while the operator works: `make e2e`. Without KUBECONFIG it builds
# images of the last release and of this version, starts a cluster of real pods here, runs the proof in
# it (operator/tests/proof) and ends it again. With KUBECONFIG it runs the same proof on that cluster,
# which can pull the images: push those that E2E=build makes.
#
#   STEPS=upgrade,pool   only steps whose names contain one of these; `install` is one. The cluster
#                        of an earlier run with KEEP=1 is used. Two are run only when they are named:
#                        `control` breaks requests and fails when the load does not see it, `fault`
#                        breaks them as any step could, so that the whole proof has to fail
#   PROFILE=dev          take the programs of `make build` as they are, in the place of building ours
#                        at opt-level 3: minutes less, and slower; the proof says which it had
#   BINARIES=folder      take `shoal`, `shoal-operator` and `shoal-loadtest` from there
#   PROOF=file           take the test program `proof` from there. With both, nothing is compiled
#   RELEASE=commit       the release to upgrade from; ci/release.sh builds it once. It is installed only
#                        if the steps include `upgrade`
#   PREVIOUS=folder      take that release's `shoal` and `shoal-operator` from there instead
#   KEEP=1               leave the cluster running; E2E=down ends it
#   BUILD=no             take the images of an earlier run; E2E=build makes them and stops
#   REGISTRY, E2E_VERSION, E2E_NEXT, E2E_PULL_POLICY, E2E_NGINX
#                        the images, with KUBECONFIG
#   E2E_RATE=60          requests a second
#   NODES=3              machines
#   IPV6=only, IPV6=dual, USERS=assigned
#                        other clusters: by IPv6, and with users as OpenShift gives them to pods
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../../.." && pwd)
cd "$root"
. ci/programs.sh
target=$(cargo metadata --format-version 1 --no-deps --locked | jq -r .target_directory)
version=$(sed -n '0,/^version = /s/^version = "\(.*\)"/\1/p' Cargo.toml)
E2E_RELEASE_CHART=$(ci/release.sh)/deploy/helm/shoal
released=$(sed -n 's/^appVersion: //p' "$E2E_RELEASE_CHART/Chart.yaml")
export E2E_OUT=${E2E_OUT:-$target/e2e} E2E_VERSION=${E2E_VERSION:-$released} E2E_NEXT=${E2E_NEXT:-$version}
export E2E_RELEASE_CHART
export NODES=${NODES:-3}
images=$target/images
# Where the cluster has its files, and what is there once it is up and has the images.
machines=${SHOAL_E2E_DIR:-/var/tmp/shoal-e2e}
ready=$machines/has-images
mkdir -p "$E2E_OUT"

# RocksDB stays as it was built; what is ours is optimised unless PROFILE says otherwise.
export CARGO_FLAGS=
case ${PROFILE:-} in
dev) programs="programs as \`make build\` makes them" ;;
'')
    programs="our programs at opt-level 3"
    for name in shoal-node shoal-operator shoal-loadtest; do
        CARGO_FLAGS+=" --config profile.dev.package.$name.opt-level=3"
    done
    ;;
*)
    printf 'e2e: PROFILE is dev or not set, not %s\n' "$PROFILE" >&2
    exit 64
    ;;
esac
[ -z "${BINARIES:-}" ] || programs="prebuilt programs"

# Images of both versions, of the origins and of the ingress controller.
build() {
    local previous program traefik
    traefik=$(from_path traefik 'Version: +3\.' version || from_conda traefik traefik=3.7.1) || {
        printf 'e2e: Traefik is missing: put Traefik 3 on PATH, or install micromamba\n' >&2
        exit 69
    }
    previous=${PREVIOUS:-$(ci/release.sh shoal shoal-operator)}
    mkdir -p "$images/previous"
    for program in shoal shoal-operator; do
        deploy/images/rootfs.sh "$previous/$program" "$images/previous/rootfs"
        deploy/images/archive.sh "$images/previous/rootfs" "$program:$released" \
            "$images/previous/$program.tar" "deploy/images/$program/Containerfile"
    done
    rm -rf "$images/previous/rootfs"
    PROFILE=dev BUILDER=archive deploy/images/build.sh "$images/now"
    "$here/pack.sh" "$(PATH=$PATH:/usr/sbin command -v nginx)" "$images/nginx.tar"
    "$here/pack.sh" "$traefik" "$images/traefik.tar"
    printf '%s\n' "$programs" >"$images/programs"
}

# The proof is a test: how it is built is the tests' own matter.
driver() {
    # shellcheck disable=SC2086 # flags are words
    cargo test --workspace --locked --test proof --no-run --message-format json $CARGO_FLAGS |
        jq -r 'select(.target.name == "proof" and .executable != null).executable'
}

start() {
    "$here/cluster.sh" up
    "$here/cluster.sh" load "$images"/{previous,now}/*.tar "$images"/{nginx,traefik}.tar
    touch "$ready"
    # Others work on this machine too: what the pods get is theirs.
    local shares=/sys/fs/cgroup/cpu/${SHOAL_E2E_NAME:-shoal-e2e}/cpu.shares
    [ ! -w "$shares" ] || echo "${E2E_SHARES:-8192}" >"$shares"
}

tools=$("$here/../control-plane/tools.sh" e2e)
PATH=$tools:$PATH
if [ "${E2E:-}" = down ]; then
    "$here/cluster.sh" down
    exit
fi
if [ -n "${PROOF:-}" ]; then
    realpath -e "$PROOF" >"$E2E_OUT/driver"
elif [ "${BUILD:-}" != no ] || [ ! -s "$E2E_OUT/driver" ]; then
    driver >"$E2E_OUT/driver"
fi
[ "${BUILD:-}" = no ] || [ -n "${KUBECONFIG:-}" ] || build
[ "${E2E:-}" != build ] || exit 0
proof=("$(<"$E2E_OUT/driver")" --ignored --nocapture)
if [ -n "${KUBECONFIG:-}" ]; then
    exec "${proof[@]}"
fi
export E2E_PULL_POLICY=Never E2E_NGINX=nginx:proof E2E_MACHINES=$machines
export E2E_DEFINITIONS=$tools/definitions
export E2E_RUNG="$NODES machines of operator/tests/e2e: kubelet, containerd, runc, kube-proxy; \
$(<"$images/programs")"
printf 'e2e: on %s\n' "$E2E_RUNG"
[ -e "$ready" ] || start
status=0
"$here/cluster.sh" run "${proof[@]}" || status=$?
[ -n "${KEEP:-}" ] || "$here/cluster.sh" down
exit "$status"
