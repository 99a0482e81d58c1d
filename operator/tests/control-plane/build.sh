#!/usr/bin/env bash
# Provides a real Kubernetes control plane for tests, and prints a folder with links to the programs.
# Each program comes from PATH, else from conda-forge, else it is built with Go from the modules beside
# this file. Nothing is installed twice; two runs at a time wait for one another. All talk goes to
# standard error.
#
#   build.sh                                etcd, API server, controller manager, scheduler, kubectl
#   build.sh kubelet kube-proxy coredns     these, for a whole cluster
#
# The first build with Go takes about ten minutes of two cores and 3 GB, and leaves
# 340 MB in the user's cache, in a folder named after the modules' files: another version is another
# folder, and old ones may be removed by hand.
#
# Kubernetes 1.35 is the newest whose kubelet still runs with cgroup v1 and containerd 1. Its parts name
# one another as v0.0.0, hence the `replace` lines: for another version change all of them, then run
# `go mod tidy`.
#
# `operator/tests/apiserver/plane.rs` starts the programs, `operator/tests/e2e/cluster.sh` a whole
# cluster. What to know for starting them by hand:
#
#   - etcd takes 43 MB, the API server 265, the controller manager 110, the scheduler 65. etcd with
#     --unsafe-no-fsync spares a slow disk.
#   - The API server makes its certificate (--cert-dir) and is ready after some four seconds; /readyz
#     answers `ok`. On SIGTERM it waits for running requests, watches included; it may be killed.
#   - Without the controller manager no namespace has the account `default`, and pods are refused: give the
#     API server --disable-admission-plugins=ServiceAccount.
#   - `kubectl create token NAME` gives a token with exactly the rights of that service account.
#   - Nodes that a test makes up lose their pods unless their leases are renewed: give the controller
#     manager --controllers=*,-node-lifecycle-controller.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=ci/programs.sh
. "$here/../../../ci/programs.sh"

give_up() {
    printf 'control-plane/build.sh: %s\n' "$*" >&2
    exit 69
}

programs=("$@")
[ "$#" -gt 0 ] ||
    programs=(etcd kube-apiserver kube-controller-manager kube-scheduler kubectl)
for program in "${programs[@]}"; do
    case $program in
    etcd | kube-apiserver | kube-controller-manager | kube-scheduler | kubectl) ;;
    kubelet | kube-proxy | coredns) ;;
    *) give_up "no such program: $program" ;;
    esac
done

hash=$(cd "$here" && cat {etcd,kubernetes,coredns}/go.{mod,sum} | sha256sum | cut -c1-12)
folder=$cache/control-plane-$hash
links=$cache/control-plane

# installed PROGRAM: prints its path, from PATH or conda-forge.
installed() {
    case $1 in
    etcd) from_path etcd 'Version: 3\.[4-9]' --version || from_conda etcd etcd=3.4.16 ;;
    coredns) from_path coredns 'CoreDNS-1\.([89]|[1-9][0-9])' -version || from_conda coredns coredns=1.8.4 ;;
    *)
        # Kubernetes' programs must agree in their version: PATH counts only if it has an API server.
        { from_path kube-apiserver ' v1\.(3[3-9]|[4-9][0-9])\.' --version >/dev/null &&
            from_path "$1" '' --help; } ||
            from_conda "$1" kubernetes-{server,node,client}=1.34.3
        ;;
    esac
}

# The version that clients see: without it an API server calls itself v0.0.0.
version() {
    local v major minor
    v=$(cd "$here/kubernetes" && go list -m -f '{{.Version}}' k8s.io/kubernetes)
    IFS=. read -r major minor _ <<<"${v#v}"
    local p package
    for package in k8s.io/component-base/version k8s.io/client-go/pkg/version; do
        for p in "gitVersion=$v" "gitMajor=$major" "gitMinor=$minor" gitTreeState=clean; do
            printf -- '-X %s.%s ' "$package" "$p"
        done
    done
}

# build PROGRAM: a program appears whole under its name, or not at all.
build() {
    local module=kubernetes package=k8s.io/kubernetes/cmd/$1 flags="-s -w "
    case $1 in
    etcd) module=etcd package=go.etcd.io/etcd/server/v3 ;;
    coredns) module=coredns package=. ;;
    *) flags+=$(version) ;;
    esac
    printf 'control-plane/build.sh: building %s\n' "$1" >&2
    (cd "$here/$module" && CGO_ENABLED=0 GOWORK=off GOFLAGS="-mod=readonly -trimpath -buildvcs=false" \
        go build -ldflags "$flags" -o "$folder/.$1.new" "$package") >&2
    mv "$folder/.$1.new" "$folder/$1"
}

mkdir -p "$links"
# The e2e cluster puts that folder on PATH: a link must not point at itself.
PATH=${PATH//"$links:"/}
exec 9>"$cache/control-plane.lock"
flock 9
# Go's own cache of this build is some 3 GB and of no use afterwards; that of a build that
# failed is kept for the next try.
export GOCACHE=$cache/control-plane-go-build
for program in "${programs[@]}"; do
    if ! path=$(installed "$program"); then
        path=$folder/$program
        if [ ! -x "$path" ]; then
            require_go "$program is missing: put it on PATH, install micromamba"
            mkdir -p "$folder"
            build "$program"
        fi
    fi
    ln -sf "$path" "$links/$program"
done
rm -rf "$GOCACHE"
printf '%s\n' "$links"
