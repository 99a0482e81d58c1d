#!/usr/bin/env bash
# Fetches a minimal Debian for `check.sh` into the cache outside the checkout, unless it is already
# cached. Needs root.
set -euo pipefail
release=$(. /etc/os-release && printf '%s' "${VERSION_CODENAME:-bookworm}")
base=${XDG_CACHE_HOME:-$HOME/.cache}/shoal/debian-$release.tar
[ ! -s "$base" ] || exit 0
command -v mmdebstrap >/dev/null || apt-get install -y --no-install-recommends mmdebstrap >/dev/null
mkdir -p "$(dirname "$base")"
mmdebstrap --quiet --format=tar --variant=minbase "$release" "$base.new"
mv "$base.new" "$base"
