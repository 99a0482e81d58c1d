#!/usr/bin/env bash
# Builds and runs the tests of one level: tests.sh core|system. `core` is `make test`: the cache's unit
# tests and its main job, in the profile of `make run`. `system` is `make test-system`: everything else.
# Goes on after a failure, so that one run shows them all, and fails in the end. The summary has the
# time of each step, every check that was skipped, and the reason of each failure.
#
# Tests with real processes mostly wait, so test programs run side by side, each on its own ports. They
# judge how long things take, so what only computes runs at the lowest priority. It starts as early as it
# can and is awaited last, so that it uses the cores which the compiler and the clusters leave idle.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
. ci/env.sh

level=${1:-}
[[ $level =~ ^(core|system)$ ]] || { printf 'usage: ci/tests.sh core|system\n' >&2 && exit 64; }

# The crates whose tests all belong to `core`. It also has most tests of the node, the store and the tier.
core_crates=(shoal-{proto,kernel,base,http,definition,eviction,swarm,message,upstream,objects,access,read,server,demo-origin})
# The process tests of `core`, as filters. They need no other program.
main_job=(
    common::ports:: purges:: private_content:: variants::every_client
    sharing::{forty_users,one_clients_credentials,in_an_outage_all_nodes,a_new_origin_response}
    restarts::{a_restarted_cluster,small_files_are_hits,a_killed_leader}
    pins::{drain_moves_the_only_copy,purge_wins_over_older_pins}
)
# The simulation and the long variants of tests belong to `system`.
simulation=supernode::sim:: long=_at_length

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
touch "$work/failures" "$work/results"
# Every step reports its end here at once, so that a run which is cut off shows where its time went.
exec 3>&2

# step NAME COMMAND...: prints the command's output in one piece, and notes its time and its failure.
step() {
    local name=$1 log result=ok TIMEFORMAT='%0R s, processor %0U + %0S s'
    shift
    log=$(mktemp "$work/log.XXXXXX")
    # A subshell, so that the time excludes background steps that end meanwhile.
    (time "$@" >"$log" 2>&1 </dev/null 3>&-) 2>"$log.time" || result=FAILED
    printf 'after %4d s: %-7s %s: %s\n' "$SECONDS" "$result" "$name" "$(<"$log.time")" >&3
    grep -a '^SKIPPED ' "$log" >>"$work/skipped" || true
    grep -a '^test result: ' "$log" >>"$work/results" || true
    if [ "$result" != ok ]; then
        printf '\n== Why %s failed\n' "$name"
        grep -a -m 10 -A 4 'panicked at' "$log" || tail -n 20 "$log"
    fi >>"$work/failures"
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

# build ARGUMENT...: builds, and lists the test programs with the folder of their package and their name.
build() {
    time cargo test --no-run --locked --message-format=json-render-diagnostics "$@" |
        jq -r 'select(.reason == "compiler-artifact" and .profile.test and .executable)
            | [.executable, (.manifest_path | rtrimstr("/Cargo.toml")), .target.name] | @tsv' \
            >"$work/programs"
    # Writing the compiler's output to disk would otherwise stall the first clusters.
    sync
}

# find_program NAME: prints the path of a test program.
find_program() {
    grep -P "\t$1\$" "$work/programs" | cut -f1 || { printf 'ci/tests.sh: there are no tests %s\n' "$1" >&2 && exit 1; }
}

install_programs() {
    operator/tests/control-plane/build.sh && operator/tests/control-plane/tools.sh helm3 &&
        cache-node/tests/otel-collector/build.sh
}

# Installs or builds the other programs first, so that no test waits for a compiler.
provide_programs() {
    renice -n 19 -p "$BASHPID" >/dev/null
    step programs install_programs
}

# The process test that needs a collector; a filter that matches nothing would pass.
test_collector() {
    local program
    program=$(find_program processes)
    env -C cache-node "$program" --ignored traces:: | tee "$work/collector" &&
        grep -q '^test result: ok. [1-9]' "$work/collector"
}

simulate() {
    renice -n 19 -p "$BASHPID" >/dev/null
    programs shoal_tier "$long" "$simulation"
}

# `make estimate` builds neither the node nor RocksDB, and its program works. No other step has its features.
test_estimate() {
    local crates
    crates=$(cargo tree --locked -p shoal-load --no-default-features --edges normal,build --prefix none) &&
        ! grep -E '^(librocksdb-sys|shoal-(node|tier|store|objects|upstream|server|bench)) ' <<<"$crates" &&
        printf 'a,100,0\na,100,60\n' | make --silent estimate LOG=- FLAGS=--json |
        jq --exit-status '.recommended.offload.bytes_pct == 50'
}

# The engine's examples show that nothing gets past its gates; a filter that matches nothing would pass.
test_gates() {
    cargo test --doc --workspace --locked -- objects/src | tee "$work/gates" &&
        grep -q 'compile fail ... ok' "$work/gates"
}

check_packages() {
    step images deploy/images/check.sh
    step packages env PROFILE=dev BINARIES="$(realpath "${CARGO_TARGET_DIR:-target}/debug")" deploy/packages/build.sh "$work/packages"
    step installation deploy/packages/check.sh "$work/packages"
}

# These need nothing of the build.
check_sources() {
    renice -n 19 -p "$BASHPID" >/dev/null
    step charts deploy/check.sh
    step "faults in charts" deploy/check-test.sh
    step dependencies ci/deny.sh licenses bans sources
    step scripts ci/lint-scripts.sh
    step "make estimate" test_estimate
}

# Each of these keeps two cores busy, so one follows the other.
test_clusters() {
    programs apiserver --test-threads 5
    # Each test gets a thread, in which it waits for its turn.
    programs processes --test-threads 512 --skip "$long" "${main_job[@]/#/--skip=}"
    programs '(integration|processes)' "$long"
    step collector test_collector
}

test_others() {
    programs '(?!(apiserver|processes|tidy|shoal_(node|store|tier))$)[\w-]+' --test-threads 2 --skip "$long"
    step "earlier releases" ci/compat.sh
    programs shoal_store "$long"
    step "decisions of scripts" deploy/checks/decisions.sh
    step clients deploy/checks/clients.sh --quick
}

test_main_job() {
    programs processes --test-threads 3 --skip "$long" "${main_job[@]}"
}

test_units() {
    programs '(?!processes$)[\w-]+' --test-threads 4 --skip "$simulation" --skip "$long"
}

# The process of each lane, by the name of its function.
declare -A lanes=()

# start_lanes FUNCTION...: runs each in the background.
start_lanes() {
    local lane
    for lane; do
        "$lane" >"$work/$lane" &
        lanes[$lane]=$!
    done
}

# finish_lanes FUNCTION...: waits for each, and prints its output.
finish_lanes() {
    local lane
    for lane; do
        wait "${lanes[$lane]}"
        cat "$work/$lane"
    done
}

if [ "$level" = core ]; then
    build --profile quick ${ROCKSDB_LIB_DIR:+--no-default-features} --lib --test tidy --test processes \
        "${core_crates[@]/#/--package=}" --package=shoal-{node,store,tier}
    listed=$("$(find_program processes)" --list)
    for filter in "${main_job[@]}"; do
        [[ $listed == *"$filter"* ]] || { printf 'ci/tests.sh: no test matches %s\n' "$filter" >&2 && exit 1; }
    done
    start_lanes test_main_job
    test_units
    finish_lanes test_main_job
else
    start_lanes provide_programs check_sources
    time cargo clippy --workspace --all-targets --locked -- -D warnings
    build --workspace "${core_crates[@]/#/--exclude=}"
    for name in apiserver processes shoal_tier; do
        find_program "$name" >/dev/null
    done
    step "what must not compile" test_gates
    finish_lanes provide_programs
    start_lanes test_clusters simulate
    test_others
    check_packages
    finish_lanes test_clusters
    # Kubelets would starve beside the other clusters, and disturb them.
    step "Helm guides" deploy/checks/guides.sh
    finish_lanes simulate check_sources
fi

printf '\n' && cat "$work/steps" "$work/skipped" "$work/failures"
awk '{ passed += $4; failed += $6 } END { printf "%d passed, %d failed\n", passed, failed }' "$work/results"
[ "$level" = system ] || cat <<'END'

Only `make test-all` runs: clippy, the other process tests, the simulation, the model, the operator,
the load tester, earlier releases, charts, guides, real clients, packages, images, licences and scripts.
END
! grep -q '^FAILED' "$work/steps"
