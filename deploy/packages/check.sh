#!/usr/bin/env bash
# Installs the packages in a clean Debian and serves an object there: check.sh FOLDER_OF_PACKAGES. Needs
# root. The system is fetched once and kept outside the checkout.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
packages=$(cd "$1" && pwd)

fail() {
    printf 'packages/check.sh: %s\n' "$*" >&2
    exit 1
}

skip() {
    exec ci/skip.sh installation "$*"
}

# The script runs in its own mount, PID and network namespaces.
if [ -z "${SHOAL_PACKAGES_INSIDE:-}" ]; then
    [ "$(id -u)" -eq 0 ] || skip "it needs root: sudo $0 $1"
    deploy/packages/debian.sh || skip "a clean Debian could not be fetched"
    SHOAL_PACKAGES_INSIDE=1 exec unshare --mount --net --pid --fork --kill-child "$0" "$packages"
fi
ip link set lo up

release=$(. /etc/os-release && printf '%s' "${VERSION_CODENAME:-bookworm}")
base=${XDG_CACHE_HOME:-$HOME/.cache}/shoal/debian-$release.tar
work=$(mktemp -d)
trap 'umount -R "$work" 2>/dev/null || true; rm -rf --one-file-system "$work"' EXIT
mount -t tmpfs -o mode=755 tmpfs "$work"

clean_system() {
    mkdir "$work/$1"
    tar -C "$work/$1" -xf "$base"
    mount -t proc proc "$work/$1/proc"
    mount --bind /dev "$work/$1/dev"
}

# check_contents ROOT: the manual, the alerts and the dashboards are installed as they are in the checkout.
check_contents() {
    local share=$1/usr/share file
    for file in README.md CHANGELOG.md docs; do
        diff -rq "$file" "$share/doc/shoal/$file" >&2 || fail "$file is missing or differs in /usr/share/doc/shoal"
    done
    for file in deploy/alerts.yaml deploy/dashboards/*.json; do
        cmp -s "$file" "$share/shoal/${file#deploy/}" || fail "$file is missing or differs in /usr/share/shoal"
    done
}

# main_job ROOT: the configuration as installed serves an object, twice, the second time from the cache.
main_job() {
    local root=$1 answer
    chroot "$root" shoal origin --listen 127.0.0.1:8000 >/dev/null &
    chroot "$root" install -d -o shoal -g shoal /var/lib/shoal /var/log/shoal
    chroot "$root" setpriv --reuid shoal --regid shoal --clear-groups \
        shoal node --config /etc/shoal/shoal.toml --check >/dev/null
    chroot "$root" setpriv --reuid shoal --regid shoal --clear-groups \
        shoal node --config /etc/shoal/shoal.toml >"$work/node.log" 2>&1 &
    local node=$!
    for _ in $(seq 300); do
        curl -fso /dev/null http://127.0.0.1:9400/readyz && break
        sleep 0.1
    done
    chroot "$root" shoal site set demo 'hosts=["*"]' origin=http://127.0.0.1:8000 \
        --admin http://127.0.0.1:9400 --token-file /etc/shoal/admin-token >/dev/null ||
        { tail "$work/node.log" >&2 && fail "no site could be set"; }
    for _ in 1 2; do
        answer=$(curl -fsSi -o /dev/null -D - http://127.0.0.1:8080/o/100000/a) ||
            fail "no answer: $(tail "$work/node.log")"
    done
    grep -qi '^cache-status: .*; *hit' <<<"$answer" || fail "the second response is not a hit: $answer"
    kill -TERM "$node"
    wait "$node" || fail "the node did not stop cleanly: $(tail "$work/node.log")"
    kill %1
    wait
}

clean_system deb
cp "$packages"/shoal_*.deb "$work/deb/tmp/shoal.deb"
chroot "$work/deb" dpkg -i /tmp/shoal.deb >/dev/null
check_contents "$work/deb"
main_job "$work/deb"
# An upgrade keeps what the administrator wrote.
sed -i 's/^name = "node-0"/name = "node-7"/' "$work/deb/etc/shoal/shoal.toml"
chroot "$work/deb" dpkg -i --force-confdef --force-confold /tmp/shoal.deb >/dev/null
grep -q node-7 "$work/deb/etc/shoal/shoal.toml" || fail "an upgrade replaced the configuration"
chroot "$work/deb" dpkg --purge shoal >/dev/null 2>&1
[ ! -e "$work/deb/etc/shoal" ] || fail "dpkg --purge leaves /etc/shoal"
printf 'Debian package: installed, served, upgraded, removed\n'

clean_system archive
tar -C "$work/archive/tmp" -xzf "$packages"/shoal-*-linux-*.tar.gz
chroot "$work/archive" sh -c '/tmp/shoal-*/install.sh' >/dev/null
check_contents "$work/archive"
main_job "$work/archive"
printf 'archive: installed, served\n'
