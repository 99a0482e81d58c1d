#!/usr/bin/env bash
# Prints the path of the OpenTelemetry collector that tests export to: otelcol-contrib or otelcol from
# PATH, else one that is built with Go from the module beside this file. What is there already is not
# built again; two runs at a time wait for one another. All talk goes to standard error.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=ci/programs.sh
. "$here/../../../ci/programs.sh"

if from_path otelcol-contrib version --version || from_path otelcol version --version; then
    exit 0
fi

hash=$(cd "$here" && cat go.mod go.sum main.go | sha256sum | cut -c1-12)
folder=$cache/otel-collector-$hash
program=$folder/otel-collector

if [ ! -x "$program" ]; then
    require_go "the collector is missing: put otelcol on PATH"
    mkdir -p "$folder"
    exec 9>"$cache/otel-collector.lock"
    flock 9
    # A program appears whole under its name, or not at all. Go's own cache of this build is of no
    # use afterwards; that of a build that failed is kept for the next try.
    export GOCACHE=$cache/otel-collector-go-build
    if [ ! -x "$program" ]; then
        printf 'otel-collector/build.sh: building\n' >&2
        (cd "$here" && CGO_ENABLED=0 GOWORK=off GOFLAGS="-mod=readonly -trimpath -buildvcs=false" \
            go build -ldflags '-s -w' -o "$folder/.new" .) >&2
        mv "$folder/.new" "$program"
    fi
    rm -rf "$GOCACHE"
    exec 9>&-
fi
printf '%s\n' "$program"
