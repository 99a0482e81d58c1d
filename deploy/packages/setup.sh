#!/bin/sh
# Creates the user and any missing secrets that the package needs on a server. Runs after each
# installation, and replaces nothing that exists.
set -eu
umask 027
getent group shoal >/dev/null || groupadd --system shoal
getent passwd shoal >/dev/null ||
    useradd --system --gid shoal --no-create-home --home-dir /var/lib/shoal --shell /usr/sbin/nologin shoal
for name in secret admin-token; do
    file=/etc/shoal/$name
    [ -e "$file" ] || od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >"$file"
done
chown -R root:shoal /etc/shoal
chmod -R u=rwX,g=rX,o= /etc/shoal
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    # A new version starts to serve at once, without a failed request.
    systemctl try-restart shoal.service
fi
