#!/usr/bin/env bash
# Gathers what an image holds: rootfs.sh PROGRAM FOLDER. That is the program, stripped, the
# libraries that it names, the certificate authorities of this machine, an account without rights,
# its bill of materials and the licence. There is no shell and no package manager. Nothing is
# fetched: libraries are the ones that the program was built with.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
program=$1 root=$2
name=$(basename "$program")
. "$here/../target.sh"

give_up() {
    printf 'images/rootfs.sh: %s\n' "$*" >&2
    exit 69
}

[ -x "$program" ] || give_up "$program is no program: build it first"
# Where Debian and Arch, Fedora, and openSUSE keep them.
for authorities in /etc/ssl/certs/ca-certificates.crt /etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem \
    /etc/ssl/ca-bundle.pem ''; do
    [ ! -s "$authorities" ] || break
done
[ -n "$authorities" ] || give_up "this machine has no certificate authorities: install ca-certificates"

umask 022
rm -rf "$root"
mkdir -p "$root"/{etc/ssl/certs,tmp,usr/bin,usr/share/"$name",var/lib/shoal}
chmod 1777 "$root/tmp" "$root/var/lib/shoal"

"${tools}strip" -o "$root/usr/bin/$name" "$program"
chmod 755 "$root/usr/bin/$name"

# An image has no ld.so.cache, and each distribution's loader searches other folders. All of them search
# the folder of their C library. The loader itself goes where the program names it.
libraries=$(list_libraries "$program")
loader=$(LC_ALL=C "${tools}readelf" --program-headers "$program" | sed -n 's/.*interpreter: \(.*\)]$/\1/p')
folder=/usr/lib
[ -n "$tools" ] || folder=$(sed -n 's|/libc\.so\.6$||p' <<<"$libraries")
for library in $libraries; do
    place=$folder/${library##*/}
    [ "${library##*/}" != "${loader##*/}" ] || place=$loader
    install -D -m 755 "$(readlink -f "$library")" "$root$place"
done

install -m 644 "$authorities" "$root/etc/ssl/certs/ca-certificates.crt"
printf 'shoal:x:65532:65532::/var/lib/shoal:/none\n' >"$root/etc/passwd"
printf 'shoal:x:65532:\n' >"$root/etc/group"
printf 'hosts: files dns\n' >"$root/etc/nsswitch.conf"
cp "$here/../../LICENSE" "$root/usr/share/$name/LICENSE"
# shellcheck disable=SC2086 # one argument a library
"$here/sbom.sh" "$name" $libraries "$authorities" >"$root/usr/share/$name/sbom.cdx.json"

# The loader and all libraries are where they have to be: the program says its version in there.
if [ -n "$tools" ]; then
    "qemu-$machine-static" -L "$root" "$root/usr/bin/$name" --version >/dev/null ||
        give_up "$name does not start in $root"
elif [ "$(id -u)" -eq 0 ]; then
    env -u LD_LIBRARY_PATH chroot "$root" "/usr/bin/$name" --version >/dev/null ||
        give_up "$name does not start in $root"
fi
