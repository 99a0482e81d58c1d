#!/usr/bin/env bash
# Upgrades a cluster from the last release to this tree, member by member and under load: `make upgrade`.
#
#   RELEASE   the commit to upgrade from; it is built once, into the user's cache
#   PREVIOUS  a built `shoal` to upgrade from instead
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

release=${RELEASE:-53f7af44}
previous=${PREVIOUS:-}
if [ -z "$previous" ]; then
    commit=$(git rev-parse --verify --quiet "$release^{commit}") || {
        printf 'ci/upgrade.sh: this clone has no commit %s: run git fetch --unshallow, or set PREVIOUS\n' \
            "$release" >&2
        exit 69
    }
    folder=${XDG_CACHE_HOME:-$HOME/.cache}/shoal/release-$commit
    previous=$folder/shoal
    if [ ! -x "$previous" ]; then
        mkdir -p "$folder/source"
        git archive "$commit" | tar -C "$folder/source" -x
        # As `make run` builds it: the fastest build.
        (
            cd "$folder/source"
            ci/deps.sh run
            . ci/env.sh
            cargo build --locked --profile quick --target-dir target -p shoal-node --bin shoal \
                ${ROCKSDB_LIB_DIR:+--no-default-features}
        )
        mv "$folder/source/target/quick/shoal" "$previous"
        rm -rf "$folder/source"
    fi
fi

. ci/env.sh
UPGRADE_FROM=$(realpath --canonicalize-existing "$previous")
export UPGRADE_FROM
cargo build --workspace --locked --bins --test processes
cargo test --workspace --locked --test processes -- --ignored --nocapture faults::upgrade::
