#!/usr/bin/env bash
# Checks the dependencies against deny.toml: deny.sh CHECK..., as in `deny.sh licenses bans`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
. ci/programs.sh

deny=$(from_path cargo-deny cargo-deny --version || from_conda cargo-deny cargo-deny=0.19.0) ||
    exec ci/skip.sh dependencies "cargo-deny is missing: install micromamba, or cargo install cargo-deny"
exec "$deny" --locked --workspace check "$@"
