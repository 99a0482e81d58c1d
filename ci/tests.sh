#!/usr/bin/env bash
# Lints and builds the workspace, and runs every test and check. Goes on after a failure, so that one run
# shows them all, and fails in the end. Prints the time of each step.
#
# Tests with real processes mostly wait, but judge how long things take. What only computes therefore
# runs beside them, at the lowest priority.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
. ci/env.sh

# clippy compiles the workspace, so that lints and tests need one compilation instead of two.
RUSTC_WORKSPACE_WRAPPER=$(command -v clippy-driver)
export RUSTC_WORKSPACE_WRAPPER CLIPPY_ARGS=-Dwarnings

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# step NAME COMMAND...: prints the command's output in one piece, and notes its time and its failure.
step() {
    local name=$1 log result=ok TIMEFORMAT='%0R s, processor %0U + %0S s'
    shift
    log=$(mktemp "$work/log.XXXXXX")
    { time "$@" >"$log" 2>&1 </dev/null || result=FAILED; } 2>"$log.time"
    printf '%-7s %s: %s\n' "$result" "$name" "$(<"$log.time")" | tee -a "$work/steps" | sed 's/^/\n== /' | cat - "$log"
}

# programs PATTERN ARGUMENT...: runs the test programs whose names match, one after the other.
programs() {
    local pattern=$1 program folder name
    shift
    while IFS=$'\t' read -r program folder name; do
        step "${folder#"$PWD"/} $name" env -C "$folder" "$program" "$@"
    done < <(grep -P "\t$pattern\$" "$work/programs")
}

# A line each: the program, the folder of its package, its name.
time cargo build --workspace --all-targets --locked --message-format=json-render-diagnostics |
    jq -r 'select(.reason == "compiler-artifact" and .profile.test and .executable)
        | [.executable, (.manifest_path | rtrimstr("/Cargo.toml")), .target.name] | @tsv' \
        >"$work/programs"
for name in apiserver processes shoal_tier; do
    grep -qP "\t$name\$" "$work/programs" || { printf 'ci/tests.sh: there are no tests %s\n' "$name" >&2 && exit 1; }
done

simulation=supernode::sim::
compute() {
    renice -n 19 -p "$BASHPID" >/dev/null
    step images deploy/images/check.sh
    step packages env PROFILE=dev deploy/packages/build.sh target/packages
    step charts deploy/check.sh
    programs shoal_tier "$simulation"
}

compute >"$work/compute" &
computing=$!
programs apiserver >"$work/apiserver" &
waiting=$!
programs '(?!apiserver|processes)\w+' --test-threads 4 --skip "$simulation"
wait "$waiting"
cat "$work/apiserver"
# These choose ports as the load test's tests do, and must not run beside them.
programs processes --test-threads 8
step clients deploy/checks/clients.sh --quick
wait "$computing"
cat "$work/compute"
step installation deploy/packages/check.sh target/packages

printf '\n' && cat "$work/steps"
! grep -q '^FAILED' "$work/steps"
