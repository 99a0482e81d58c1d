#!/usr/bin/env bash
# Upgrades a cluster from the last release to this tree, member by member and under load: `make upgrade`.
#
#   RELEASE   the commit to upgrade from; it is built once, into the user's cache
#   PREVIOUS  a built `shoal` to upgrade from instead
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

previous=${PREVIOUS:-$(ci/release.sh shoal)/shoal}

. ci/env.sh
UPGRADE_FROM=$(realpath --canonicalize-existing "$previous")
export UPGRADE_FROM
cargo build --workspace --locked --bins --test processes
filters=(faults::upgrade::)
[[ $("$UPGRADE_FROM" --version) == *" 0.1."* ]] || filters+=(--skip release_0_1)
[[ $("$UPGRADE_FROM" --version) != *" 0.4."* ]] || filters+=(regions::earlier_release::)
cargo test --workspace --locked --test processes -- --ignored --nocapture "${filters[@]}"
