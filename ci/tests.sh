#!/usr/bin/env bash
# Lints and builds the workspace, and runs the tests of the given levels: tests.sh [core] [system].
# `core` is `make test`, `system` is `make test-system`. Goes on after a failure, so that one run shows
# them all, and fails in the end. The summary has the time of each step, every check that was skipped,
# and the messages of failed tests.
#
# Tests with real processes mostly wait, so test programs run side by side, each on its own ports. They
# judge how long things take, so what only computes runs at the lowest priority.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
. ci/env.sh

core='' system=''
for level in "${@:-none}"; do
    case $level in
    core) core=yes ;;
    system) system=yes ;;
    *) printf 'usage: ci/tests.sh [core] [system]\n' >&2 && exit 64 ;;
    esac
done

# clippy compiles the workspace, so that lints and tests need one compilation instead of two.
RUSTC_WORKSPACE_WRAPPER=$(command -v clippy-driver)
export RUSTC_WORKSPACE_WRAPPER CLIPPY_ARGS=-Dwarnings

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
touch "$work/panics"

# step NAME COMMAND...: prints the command's output in one piece, and notes its time and its failure.
step() {
    local name=$1 log result=ok TIMEFORMAT='%0R s, processor %0U + %0S s'
    shift
    log=$(mktemp "$work/log.XXXXXX")
    # A subshell, so that the time excludes background steps that end meanwhile.
    (time "$@" >"$log" 2>&1 </dev/null) 2>"$log.time" || result=FAILED
    grep -a '^SKIPPED ' "$log" >>"$work/skipped" || true
    [ "$result" = ok ] || grep -a -m 10 -A 4 'panicked at' "$log" >>"$work/panics" || true
    # Process tests that wait for their turn are reported as slow.
    sed -i '/^test .* has been running for over 60 seconds$/d' "$log"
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

# Installs or builds the other programs first, so that no test waits for a compiler.
provide_programs() {
    operator/tests/control-plane/build.sh && operator/tests/control-plane/tools.sh helm3 &&
        cache-node/tests/otel-collector/build.sh
}

# The process test that needs a collector; a filter that matches nothing would pass.
test_collector() {
    local program
    program=$(grep -P '\tprocesses$' "$work/programs" | cut -f1)
    env -C cache-node "$program" --ignored traces:: | tee "$work/collector" &&
        grep -q '^test result: ok. [1-9]' "$work/collector"
}

# Long variants of tests belong to `system`.
simulation=supernode::sim:: long=_at_length
simulate() {
    renice -n 19 -p "$BASHPID" >/dev/null
    [ -z "$system" ] || programs shoal_tier "$long"
    [ -z "$core" ] || programs shoal_tier "$simulation" --skip "$long"
}

check_deployment() {
    [ -n "$system" ] || return 0
    renice -n 19 -p "$BASHPID" >/dev/null
    step images deploy/images/check.sh
    step packages env PROFILE=dev deploy/packages/build.sh "$work/packages"
    step charts deploy/check.sh
    step "faults in charts" deploy/check-test.sh
    step dependencies ci/deny.sh licenses bans sources
    step scripts ci/lint-scripts.sh
}

# Each of these keeps two cores busy, so one follows the other.
test_clusters() {
    [ -z "$system" ] || programs apiserver --test-threads 5
    # Each test gets a thread, in which it waits for its turn.
    [ -z "$core" ] || programs processes --test-threads 512 --skip "$long"
    if [ -n "$system" ]; then
        programs '(integration|processes)' "$long"
        step collector test_collector
    fi
}

test_others() {
    if [ -n "$core" ]; then
        programs '(?!(apiserver|processes)$)[\w-]+' --test-threads 2 --skip "$simulation" --skip "$long"
        step "earlier releases" ci/compat.sh
    fi
    if [ -n "$system" ]; then
        programs shoal_store "$long"
        step clients deploy/checks/clients.sh --quick
    fi
}

[ -z "$system" ] || step programs provide_programs
background=(test_clusters simulate check_deployment) jobs=()
for lane in "${background[@]}"; do
    "$lane" >"$work/$lane" &
    jobs+=("$!")
done
test_others
for index in "${!background[@]}"; do
    wait "${jobs[index]}"
    cat "$work/${background[index]}"
done
[ -z "$system" ] || step installation deploy/packages/check.sh "$work/packages"

printf '\n' && cat "$work/steps" "$work/skipped" "$work/panics"
! grep -q '^FAILED' "$work/steps"
