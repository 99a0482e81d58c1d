#!/usr/bin/env bash
# Checks the dashboards against Grafana's schema, and draws them with Grafana's components in Chromium:
# run.sh [BOARD...]. Without a recording, it first records a real cluster for eight minutes, as root.
# npm's packages and the bundles stay in the user's cache.
#
#   RECORDING   a folder of an earlier run or of `make live`, to draw it again
#   PROFILE     release (the default), dist, dev or quick; BINARIES=folder takes built programs
#   MANUAL=1    also replaces the manual's picture
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
. ci/programs.sh
PROFILE=${PROFILE:-release}
. deploy/profile.sh

for program in node npm chromium prometheus; do
    command -v "$program" >/dev/null || {
        printf '%s: %s is missing: install Node.js 26 or newer, npm, chromium and prometheus\n' "$0" "$program" >&2
        exit 69
    }
done
source=$PWD/deploy/checks/preview
tool=$cache/dashboard-preview
output=$(realpath -m "${CARGO_TARGET_DIR:-target}/dashboards")

# Checks the tool and the dashboards, and bundles the tool.
build_tool() (
    mkdir -p "$tool" && cd "$tool"
    rm -rf src boards build && mkdir boards
    cp -r "$source"/{src,*.json} . && cp "$source"/../../dashboards/*.json boards
    if ! cmp -s package-lock.json installed; then
        npm ci --ignore-scripts --no-audit --no-fund --loglevel=error
        cp package-lock.json installed
    fi
    PATH=$tool/node_modules/.bin:$PATH
    for board in boards/*.json; do
        printf 'export default %s satisfies import("../src/schema").BoardJson;\n' "$(<"$board")" >"${board%json}ts"
    done
    biome ci src
    tsc
    bundle=(esbuild --bundle --format=esm --outdir=build --log-level=error)
    "${bundle[@]}" src/page.tsx --loader:.woff{,2}=file --define:global=window --loader:.ttf=empty
    "${bundle[@]}" src/draw.ts --platform=node --target=node26 --packages=external
)

build_tool
recording=$(realpath -m "${RECORDING:-$output/recording}")
if [ -z "${RECORDING:-}" ]; then
    provide_binaries shoal shoal-loadtest shoal-operator
    rm -rf "$recording"
    PYTHONDONTWRITEBYTECODE=1 BINARIES=$binaries deploy/checks/live/record.py "$recording"
fi
mkdir -p "$output"
CHROMIUM=$(command -v chromium) env -C "$tool" node build/draw.js "$recording" "$output" "$@"
[ -z "${MANUAL:-}" ] || cp "$output/overview-failing-origin-first-screen.png" docs/images/dashboard.png
