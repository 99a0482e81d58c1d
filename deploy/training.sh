# shellcheck shell=bash
# Profile-guided optimisation: builds a `shoal` that counts its branches, runs it under the load tester,
# and gives those counts to the compiler. Sourced by profile.sh.
#
#   LOADTEST      a shoal-loadtest for the training; by default it is built with the profile release

. ci/programs.sh

# The benchmarks that train: hits, misses, TLS, a full cluster and large files. Code that none of them
# reaches is optimised for size.
readonly TRAINING_RUNS=(
    "--only workloads --workloads small,small-tls,medium-tls,disk,mixed,handshakes --shrink 4 --rounds 1 --duration 2s"
    # The compiler optimises only frequent code for speed, and a second has few misses.
    "--only workloads --workloads misses --rounds 3 --duration 8s"
    "--only offload --content web --servers 3 --systems shoal --shrink 4 --disk 96MiB --requests 12000 --seed 7"
    "--only offload --content expiring,films --systems shoal --shrink 4 --seed 7"
    "--only large-file --systems shoal --size 256MiB --rounds 1"
)

# find_profdata: prints the path of an llvm-profdata that has the compiler's version of LLVM.
find_profdata() {
    local version
    version=$(rustc -vV | sed -n 's/^LLVM version: //p')
    PATH=$(rustc --print target-libdir)/../bin:$PATH from_path llvm-profdata "version ${version%%.*}\\." --version ||
        from_conda llvm-profdata "llvm-tools=$version" || {
        printf '%s: llvm-profdata %s is missing: run "rustup component add llvm-tools", install micromamba, or set PGO=0\n' \
            "$0" "${version%%.*}" >&2
        return 69
    }
}

# train_compiler BUILD_COMMAND...: exports the flags with which that command builds optimised programs.
train_compiler() {
    local profdata target_folder counts run loadtest=${LOADTEST:-} host
    local -a arguments
    host=$(rustc --print host-tuple)
    if [ "${CARGO_BUILD_TARGET:-$host}" != "$host" ]; then
        printf '%s: programs for %s cannot be trained on this machine: set PGO=0\n' "$0" "$CARGO_BUILD_TARGET" >&2
        exit 64
    fi
    profdata=$(find_profdata)
    ci/deps.sh run http
    target_folder=$(cargo metadata --format-version 1 --no-deps --locked | jq -r .target_directory)
    if [ -z "$loadtest" ]; then
        env -u CARGO_BUILD_TARGET cargo build --locked --release --package shoal-loadtest
        loadtest=$target_folder/release/shoal-loadtest
    fi
    # With a named target, the flags do not apply to build scripts and macros.
    export CARGO_BUILD_TARGET=$host
    counts=$target_folder/training
    # The benchmarks kill their servers, so these must write their counts while they run. That mode has
    # no profiles of values.
    export RUSTFLAGS="${RUSTFLAGS:-} -Cllvm-args=-disable-vp"
    RUSTFLAGS="$RUSTFLAGS -Cprofile-generate=$counts -Cllvm-args=-runtime-counter-relocation" "$@" --bin=shoal
    rm -rf "$counts"
    mkdir "$counts"
    for run in "${TRAINING_RUNS[@]}"; do
        printf '== Training: shoal-loadtest http %s\n' "$run"
        read -ra arguments <<<"$run"
        LLVM_PROFILE_FILE=$counts/%m%c.profraw "$loadtest" http --against nginx "${arguments[@]}" \
            --shoal "$target_folder/$host/${profile:?}/shoal" >/dev/null
    done
    "$profdata" merge --output "$counts/shoal.profdata" "$counts"/*.profraw
    # Moving the branches that never ran out of their functions keeps the others on fewer pages.
    RUSTFLAGS+=" -Cprofile-use=$counts/shoal.profdata -Cllvm-args=-enable-split-machine-functions"
}
