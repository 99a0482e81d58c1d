#!/usr/bin/env bash
# Runs a command on this commit, and compiles only what changed since the last run: cached.sh COMMAND...
#
# Cargo judges files by their path and time, so it would compile the whole workspace in every new clone.
# The command therefore runs in one checkout in the cache, where Git rewrites only the files that differ
# and removes all others. Its target/artefacts is copied back. With uncommitted changes, it runs here.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

if ! changes=$(git status --porcelain) || [ -n "$changes" ]; then
    exec "$@"
fi

cache=${XDG_CACHE_HOME:-$HOME/.cache}/shoal/ci
checkout=$cache/checkout
mkdir -p "$cache"
exec 9>"$cache/lock"
flock --nonblock 9 || {
    printf 'ci/cached.sh: another run uses %s: wait for it, or set XDG_CACHE_HOME\n' "$cache" >&2
    exit 1
}

git init --quiet "$checkout"
git -C "$checkout" fetch --quiet --update-shallow "$PWD" HEAD
git -C "$checkout" checkout --quiet --force --detach FETCH_HEAD
git -C "$checkout" clean --quiet -ffdx

# A compiler that was killed can leave incremental files that no longer link.
[ ! -e "$cache/unfinished" ] || rm -rf "$cache"/target/*/incremental
touch "$cache/unfinished"
status=0
(cd "$checkout" && CARGO_TARGET_DIR=$cache/target exec "$@") 9>&- || status=$?
rm "$cache/unfinished"
rm -rf target/artefacts
if [ -d "$checkout/target/artefacts" ]; then
    mkdir -p target
    cp -R "$checkout/target/artefacts" target/
fi
exit "$status"
