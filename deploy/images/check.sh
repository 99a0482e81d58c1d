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
