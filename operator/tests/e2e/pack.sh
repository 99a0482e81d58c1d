#!/usr/bin/env bash
# Packs a program of this machine and its libraries as the image NAME:proof, where NAME is the
# program's: pack.sh PROGRAM OUT.tar.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
program=$1
name=${program##*/}
root=$work/rootfs
mkdir -p "$root"/{etc,tmp,usr/sbin,"var/log/$name","var/lib/$name"}
cp "$program" "$root/usr/sbin/$name"
# A Go program may need the loader and no library, and ldd then lists neither.
loader=$(LC_ALL=C readelf --program-headers "$program" 2>/dev/null | sed -n 's/.*interpreter: \(.*\)]$/\1/p')
for library in $loader $(ldd "$program" 2>/dev/null | sed -nE 's/.* => (\/[^ ]+) .*/\1/p; s/^\t(\/[^ ]+) .*/\1/p'); do
    install -D -m 755 "$(readlink -f "$library")" "$root$library"
done
printf 'shoal:x:65532:65532::/tmp:/none\n' >"$root/etc/passwd"
printf 'shoal:x:65532:\n' >"$root/etc/group"
printf 'USER 65532:65532\nENTRYPOINT ["/usr/sbin/%s"]\n' "$name" >"$work/recipe"
"$here/../../../deploy/images/archive.sh" "$root" "$name:proof" "$2" "$work/recipe"
