#!/bin/sh
# Fails at once where Shoal's images and packages cannot be built: they contain the programs and libraries
# of the machine that builds them. This is a POSIX script, since the bash of macOS cannot run the others.
set -eu

system=$(uname -s)
if [ "$system" = Linux ]; then
    ! getconf GNU_LIBC_VERSION >/dev/null 2>&1 || exit 0
    system='Linux without glibc'
fi
printf '%s: images and packages need Linux with glibc, but this is %s: %s\n' "$0" "$system" \
    'run this command in a virtual machine or container with such a Linux, such as Debian' >&2
exit 69
