#!/usr/bin/env bash
# Holds size, contents and bills of materials of the images to docs/install.md: check.sh, after `make build`.
# It takes those binaries, so that a release's are smaller; no container tool is needed.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cd "$here/../.."
binaries=${CARGO_TARGET_DIR:-target}/debug
# Of all files of one image, with a program that is not optimised, in MiB.
size_mib_max=200
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() {
    printf 'images/check.sh: %s: %s\n' "$program" "$*" >&2
    exit 1
}

[ "$(id -u)" -eq 0 ] || ci/skip.sh images "needs root to start the programs in their images"
# Debian 13 and Ubuntu 24.04 divert the loader. A copy of dpkg's database does so on any release.
mkdir "$work/dpkg"
cp -s /var/lib/dpkg/status "$work/dpkg/"
ln -s /var/lib/dpkg/info "$work/dpkg/info"
export DPKG_ADMINDIR=$work/dpkg
loader=$(ldd "$binaries/shoal" | awk '$1 ~ /^\// { print $1 }')
dpkg-divert --quiet --no-rename --package libc6 --divert "$loader.usr-is-merged" --add "$loader"

for program in shoal shoal-operator shoal-loadtest; do
    root=$work/$program
    # It starts the program in there, where it may.
    "$here/rootfs.sh" "$binaries/$program" "$root"
    size=$(du -sm "$root" | cut -f1)
    [ "$size" -le "$size_mib_max" ] || fail "$size MiB, and $size_mib_max are the most"
    beside=$(find "$root" -type f -perm -u+x -not -name '*.so*' -printf '%P ')
    [ "$beside" = "usr/bin/$program " ] || fail "programs in there: $beside"
    bill=$root/usr/share/$program/sbom.cdx.json
    # What no program of ours is without; each part has a kind, a name and a version.
    jq -e --arg name "$program" '
        [.components[].purl | capture("^pkg:(cargo|deb/[a-z]+)/(?<name>[^@]+)@[0-9]").name] as $names
        | .bomFormat == "CycloneDX" and .metadata.component.name == $name
            and ($names | length) == (.components | length)
            and (["tokio", "libc6", "ca-certificates"] - $names) == []' "$bill" >/dev/null ||
        fail "its bill of materials lacks something: $(head -c 2000 "$bill")"
    printf 'ok    image %s: %s MiB, %s parts\n' "$program" "$size" "$(jq '.components | length' "$bill")"
done

# Another distribution, in a mount namespace: it has Fedora's place for the authorities, the output of
# Arch's ldd, which names the loader by another path than the program does, and no database of dpkg.
[ "$(id -u)" -eq 0 ] || exit 0
program=shoal-operator root=$work/other
mkdir -p "$work"/{bin,empty,usr/lib64} "$work/etc/pki/ca-trust/extracted/pem"
cp /etc/ssl/certs/ca-certificates.crt "$work/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem"
cp "$loader" "$work/usr/lib64/"
ldd "$binaries/$program" | sed "s|^\t$loader |&=> $work/usr/lib64/${loader##*/} |" >"$work/libraries"
printf '#!/bin/sh\ncat %s\n' "$work/libraries" >"$work/bin/ldd"
chmod +x "$work/bin/ldd"
PATH=$work/bin:$PATH DPKG_ADMINDIR=$work/empty unshare --mount sh -ec '
    mount -t overlay overlay -o "lowerdir=$0/etc:/etc" /etc
    mount --bind "$0/empty" /etc/ssl/certs
    exec "$@"' "$work" "$here/rootfs.sh" "$binaries/$program" "$root"
[ -s "$root/etc/ssl/certs/ca-certificates.crt" ] || fail "no authorities on another distribution"
jq -e 'any(.components[]; .name == "libc.so.6" and .hashes)' "$root/usr/share/$program/sbom.cdx.json" >/dev/null ||
    fail "its bill of materials lacks the C library of another distribution"
printf 'ok    image %s on another distribution\n' "$program"
