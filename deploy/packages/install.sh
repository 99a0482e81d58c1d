#!/bin/sh
# Installs this folder on a server whose distribution has no Shoal package: sudo ./install.sh. Existing
# configuration is kept.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
[ "$(id -u)" -eq 0 ] || { echo "install.sh: run it as root: sudo ./install.sh" >&2 && exit 77; }
cp -R "$here/usr" /
mkdir -p /etc/shoal /etc/logrotate.d
for file in shoal/shoal.toml logrotate.d/shoal; do
    [ -e "/etc/$file" ] || cp "$here/etc/$file" "/etc/$file"
done
/usr/lib/shoal/setup
echo "Edit /etc/shoal/shoal.toml, then: systemctl enable --now shoal"
