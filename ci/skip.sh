#!/usr/bin/env bash
# The one way for a script to leave out a check that this machine cannot run: skip.sh CHECK REASON.
# Prints a line that tests.sh repeats in its summary, and fails if CI is set. skip.rs is the same for Rust.
set -euo pipefail

if [ -n "${CI:-}" ]; then
    printf '%s: CI skips nothing: %s\n' "$1" "$2" >&2
    exit 1
fi
printf 'SKIPPED %s: %s\n' "$1" "$2" >&2
