# shellcheck shell=bash
# Builds the programs that images and packages contain. Sourced in the repository's root.
#
#   PROFILE       dist (the default), release, dev or quick
#   BINARIES      a folder with programs that are already built; nothing is compiled
#   PGO           1 adds profile-guided optimisation to dist or release; see training.sh
#   CARGO_FLAGS   further flags of cargo build

profile=${PROFILE:-dist}
if [[ ! $profile =~ ^(dist|release|dev|quick)$ ]]; then
    printf '%s: PROFILE is %s: use dist, release, dev or quick\n' "$0" "$profile" >&2
    exit 64
fi

if [[ ! ${PGO:-0}:$profile =~ ^(0:.*|1:dist|1:release)$ ]]; then
    printf '%s: PGO is %s, and PROFILE is %s: use PGO=0, or PGO=1 with dist or release\n' "$0" "$PGO" "$profile" >&2
    exit 64
fi

print_workspace_version() {
    sed -n '0,/^version = /s/^version = "\(.*\)"/\1/p' Cargo.toml
}

# compile_programs PROGRAM...: cargo chooses features by the selected packages. Each profile therefore
# selects the same packages as the other commands that use it, or their dependencies are compiled again.
compile_programs() {
    local program
    local -a flags
    read -ra flags <<<"${CARGO_FLAGS:-}"
    local -a build=(cargo build --locked --profile "$profile" "${flags[@]}")
    if [ "$profile" = quick ]; then
        # As `make run` does.
        for program in "$@"; do
            "${build[@]}" --package "${program/%shoal/shoal-node}" --bin "$program" \
                ${ROCKSDB_LIB_DIR:+--no-default-features}
        done
    elif [ "$profile" != dev ]; then
        build=(env SHOAL_PACKAGE=1 "${build[@]}" --workspace)
        if [ "${PGO:-0}" = 1 ]; then
            . deploy/training.sh
            train_compiler "${build[@]}"
        fi
        "${build[@]}" "${@/#/--bin=}"
    elif [ "${#flags[@]}" -gt 0 ]; then
        "${build[@]}" --workspace "${@/#/--bin=}"
    else
        # As `make build` does.
        "${build[@]}" --workspace --all-targets
    fi
}

# provide_binaries PROGRAM...: sets `binaries` to the folder that has the programs.
provide_binaries() {
    local program
    binaries=${BINARIES:-}
    if [ -z "$binaries" ]; then
        compile_programs "$@"
        binaries=$(cargo metadata --format-version 1 --no-deps --locked | jq -r .target_directory)
        binaries+=/${CARGO_BUILD_TARGET:+$CARGO_BUILD_TARGET/}${profile/dev/debug}
    fi
    for program in "$@"; do
        [ ! -x "$binaries/$program" ] || continue
        printf '%s: %s has no program %s: correct BINARIES, or unset it\n' "$0" "$binaries" "$program" >&2
        exit 66
    done
}
