#!/usr/bin/env bash
# Real clusters under load, the real operator at a real control plane, and a real Prometheus that
# scrapes all of it. Every alert is made to fire by its fault and clears after it; then every query
# of every panel has data. It takes about 18 minutes.
#
#   FAULTS   names of functions in live/faults.py, for these alone and no judgement of the panels
#   LIVE     the folder that is left to look at: alerts.md, logs, and Prometheus' data, which
#            `make dashboards RECORDING=folder` draws
#   BINARIES a folder with programs that are already built
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
for program in prometheus openssl cc python3; do
    command -v "$program" >/dev/null || {
        printf 'live.sh: %s is missing: run ci/deps.sh charts\n' "$program" >&2
        exit 69
    }
done
folder=${LIVE:-${CARGO_TARGET_DIR:-target}/live}
rm -rf "$folder"
# Bytecode beside the sources would only be in the way.
# shellcheck disable=SC2086 # names without spaces
exec env PYTHONDONTWRITEBYTECODE=1 deploy/checks/live/alerts.py "$folder" ${FAULTS:-}
