#!/usr/bin/env bash
# Holds what earlier releases promised against the programs built here. ci/compat has one folder per
# release, with its data, its commands and flags, and its metrics, routes, CRDs and chart values.
# Everything in them has to be there still; what is new does not matter.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
. ci/env.sh

bin=$(realpath -m "${CARGO_TARGET_DIR:-target}/debug")
[ -x "$bin/shoal" ] || { printf 'ci/compat.sh: %s is missing: run make build\n' "$bin/shoal" >&2 && exit 69; }
# The stored data names its ports, so runs on one machine take turns.
lock=/tmp/shoal-compat.lock
[ -e "$lock" ] || touch "$lock"
exec 9<"$lock"
flock 9
for release in ci/compat/[0-9]*/; do
    printf 'what %s promised:\n' "$(basename "$release")"
    bash "$release/check.sh" "$bin/shoal" 9<&-
    python3 ci/compat/flags.py --missing "$release/flags.txt" \
        "$bin/shoal" "$bin/shoal-loadtest" "$bin/shoal-operator"
    python3 ci/surface.py "$release/surface"
done
