#!/usr/bin/env bash
# Provides an earlier release from git, and prints the folder in the user's cache that has it:
# release.sh [PROGRAM...]. The folder has the release's `deploy/`, and each PROGRAM (shoal or
# shoal-operator), which is built once, without optimisation.
#
#   RELEASE   the commit; the last release by default
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

release=${RELEASE:-bd49145}
commit=$(git rev-parse --verify --quiet "$release^{commit}") || {
    printf 'ci/release.sh: this clone has no commit %s: run git fetch --unshallow\n' "$release" >&2
    exit 69
}
folder=${XDG_CACHE_HOME:-$HOME/.cache}/shoal/release-$commit
mkdir -p "$folder"
exec 9>"$folder/lock"
flock 9
mkdir -p "$folder/source"
[ -d "$folder/deploy" ] || {
    git archive "$commit" deploy | tar -C "$folder/source" -x
    mv "$folder/source/deploy" "$folder/deploy"
}

for program in "$@"; do
    [ ! -x "$folder/$program" ] || continue
    git archive "$commit" | tar -C "$folder/source" -x
    # As `make run` builds it: the fastest build.
    (
        cd "$folder/source"
        ci/deps.sh run
        . ci/env.sh
        flags=(-p "$program")
        [ "$program" != shoal ] || flags=(-p shoal-node ${ROCKSDB_LIB_DIR:+--no-default-features})
        cargo build --locked --profile quick --target-dir target --bin "$program" "${flags[@]}"
    ) >&2
    mv "$folder/source/target/quick/$program" "$folder/$program"
done
rm -rf "$folder/source"
printf '%s\n' "$folder"
