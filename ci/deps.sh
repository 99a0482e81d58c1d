#!/usr/bin/env bash
# Installs what a build and its tests need on Debian and Ubuntu; does nothing when all is there.
# `ci/deps.sh run` installs what a build needs alone, `ci/deps.sh estimate` only a C compiler.
# `ci/deps.sh charts` adds what looks at charts and manifests, `ci/deps.sh e2e` what a Kubernetes
# cluster of real pods needs, `ci/deps.sh swarm` what `shoal-loadtest swarm --against aria2` runs,
# `ci/deps.sh http` what the edge is measured beside and with, `ci/deps.sh clients` clients and servers of
# registries, packages and git-lfs, `ci/deps.sh scripts` what lints scripts; `ci/deps.sh http charts` adds both.
# `ci/deps.sh more-clients` adds the clients that only `make clients` runs, `ci/deps.sh push` what pushes images.
# nginx and HAProxy are needed as programs for the tests: their services are never started.
set -euo pipefail

declare -a packages=()

# need COMMAND PACKAGE: PACKAGE is wanted when COMMAND is not found. Daemons stand where an
# ordinary user's PATH does not look.
need() {
    PATH="$PATH:/usr/sbin:/sbin" command -v "$1" >/dev/null 2>&1 || packages+=("$2")
}

# RocksDB's bindings are generated at build time: that takes libclang and clang's own headers.
has_libclang() {
    [ -n "${LIBCLANG_PATH:-}" ] ||
        { compgen -G "/usr/lib*/llvm*/lib*/libclang*.so*" &&
            compgen -G "/usr/lib*/llvm*/lib*/clang/*/include/stdbool.h"; } >/dev/null ||
        { command -v clang && ldconfig -p | grep -q 'libclang.*\.so'; } >/dev/null 2>&1
}

# wants GROUP: it is among the arguments.
groups=" $* "
wants() {
    [[ $groups == *" $1 "* ]]
}

# has_rocksdb: the published library is here, or RocksDB is to be compiled anyway.
has_rocksdb() {
    [ -n "${ROCKSDB_COMPILE:-}" ] ||
        compgen -G "${XDG_CACHE_HOME:-$HOME/.cache}/shoal/rocksdb-*/librocksdb.so" >/dev/null
}

if wants estimate; then
    need cc gcc
    [ -e /usr/include/stdio.h ] || packages+=(libc6-dev)
else
    need g++ g++
    if [ "${TARGET:-}" = aarch64-unknown-linux-gnu ] && [ "$(uname -m)" != aarch64 ]; then
        need aarch64-linux-gnu-g++ g++-aarch64-linux-gnu
        need qemu-aarch64-static qemu-user-static
    fi
    need make make
    need pkg-config pkg-config
    need jq jq
    has_libclang || packages+=(libclang-dev)
    has_rocksdb || need mvn maven
    has_rocksdb || need unzip unzip
    # Images contain this file.
    [ -s /etc/ssl/certs/ca-certificates.crt ] || ! command -v apt-get >/dev/null || packages+=(ca-certificates)
fi
if ! wants run && ! wants estimate; then
    need ccache ccache
    need curl curl
    need ip iproute2
    need lua5.1 lua5.1
    need nginx nginx-light
    need haproxy haproxy
    need openssl openssl
    need skopeo skopeo
    need tinyproxy tinyproxy-bin
    need groff groff-base
    need zstd zstd
    # The status page is tested in a real browser. Ubuntu has it as a snap only.
    ! grep -qs '^ID=debian' /etc/os-release || need chromedriver chromium-driver
fi
if wants push; then
    need skopeo skopeo
fi
if wants charts; then
    need promtool prometheus
    need yamllint yamllint
    need pip3 python3-pip
    python3 -c 'import yaml' >/dev/null 2>&1 || packages+=(python3-yaml)
fi
if wants scripts; then
    need git git
    need shellcheck shellcheck
    python3 -c 'import ensurepip, venv' >/dev/null 2>&1 || packages+=(python3-venv)
fi
if wants e2e; then
    need containerd containerd
    need runc runc
    need iptables iptables
    need skopeo skopeo
    need docker-registry docker-registry
    need prometheus prometheus
    [ -x /usr/lib/cni/bridge ] || packages+=(containernetworking-plugins)
fi
if wants swarm; then
    need aria2c aria2
    need opentracker opentracker
fi
if wants http; then
    need nginx nginx-light
    need curl curl
    need wrk wrk
    need h2load nghttp2-client
    need varnishd varnish
    need taskset util-linux
fi
if wants more-clients; then
    need dnf dnf
    need createrepo_c createrepo-c
    need rpmbuild rpm
    need mvn maven
    need podman podman
    # With nginx and php-cgi in the same installation, WordPress and DokuWiki do not pull in Apache.
    need php-cgi php-cgi
    need php php
    [ -d /usr/share/wordpress ] || packages+=(wordpress)
    [ -d /usr/share/wordpress/wp-content/themes/twentytwentyone ] ||
        packages+=(wordpress-theme-twentytwentyone)
    need mariadbd mariadb-server-core
    [ -d /usr/share/dokuwiki ] || packages+=(dokuwiki)
    need django-admin python3-django
    need certutil libnss3-tools
    need ffmpeg ffmpeg
    [ -d /usr/share/gocode/src/github.com/containerd/stargz-snapshotter ] ||
        packages+=(golang-github-containerd-stargz-snapshotter-dev)
fi
if wants clients; then
    need skopeo skopeo
    need docker-registry docker-registry
    need containerd containerd
    need git-lfs git-lfs
    need apt-ftparchive apt-utils
    python3 -c 'import ensurepip, venv' >/dev/null 2>&1 || packages+=(python3-venv)
fi

give_up() {
    printf 'ci/deps.sh: %s\n' "$*" >&2
    exit 69
}

install_packages() {
    local -a as_root=()
    command -v apt-get >/dev/null 2>&1 ||
        give_up "this is no Debian or Ubuntu; install what these packages hold: ${packages[*]}"
    if [ "$(id -u)" -ne 0 ]; then
        command -v sudo >/dev/null 2>&1 ||
            give_up "no sudo; run as root: apt-get install ${packages[*]}"
        as_root=(sudo)
    fi
    "${as_root[@]}" apt-get update -q
    # Debian 12 has the two small packages that suffice; the whole LLVM is ten times their size.
    if apt-cache show libclang1-14 libclang-common-14-dev >/dev/null 2>&1; then
        packages=("${packages[@]/#libclang-dev/libclang1-14}")
        [[ " ${packages[*]} " != *" libclang1-14 "* ]] || packages+=(libclang-common-14-dev)
    fi
    # A package's own script would start its service; a policy of 101 forbids it. A policy that is
    # there already is left alone: containers bring one, and an administrator means his.
    local policy=/usr/sbin/policy-rc.d
    if [ ! -e "$policy" ]; then
        printf '#!/bin/sh\nexit 101\n' | "${as_root[@]}" tee "$policy" >/dev/null
        "${as_root[@]}" chmod 755 "$policy"
        # shellcheck disable=SC2064 # both are known now
        trap "${as_root[*]} rm -f $policy" EXIT
    fi
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive \
        apt-get install -y --no-install-recommends "${packages[@]}"
}

[ "${#packages[@]}" -eq 0 ] || install_packages

# Debian's package serves only Debian's own Python.
if wants charts && ! python3 -c 'import yaml' >/dev/null 2>&1; then
    python3 -m pip install --quiet --disable-pip-version-check --root-user-action=ignore PyYAML==6.0.5 ||
        give_up "$(command -v python3) lacks PyYAML, and pip could not install it"
fi

command -v cargo >/dev/null 2>&1 ||
    give_up "cargo is missing: install Rust from https://rustup.rs, then open a new shell"
cargo --version >/dev/null ||
    give_up "the toolchain that rust-toolchain.toml names is missing: rustup toolchain install"

if [ -n "${TARGET:-}" ] && command -v rustup >/dev/null 2>&1; then
    rustup target add "$TARGET"
fi

# The script itself reports why RocksDB has to be compiled after all.
wants estimate || [ -n "${ROCKSDB_COMPILE:-}" ] || "$(dirname "${BASH_SOURCE[0]}")/rocksdb.sh" || true
