# shellcheck shell=bash
# Finds or installs the programs that checks need; sourced by the scripts that provide them. A program
# comes from PATH if its version fits, else from conda-forge if micromamba is installed. The caller
# decides what happens if neither has it. Installations stay in the user's cache.

cache=${XDG_CACHE_HOME:-$HOME/.cache}/shoal

# from_path NAME PATTERN ARGUMENT...: prints the path of NAME, if its output for the arguments matches
# the pattern.
from_path() {
    local program pattern=$2
    program=$(type -P "$1") || return
    shift 2
    [[ $("$program" "$@" 2>&1) =~ $pattern ]] || return
    realpath --no-symlinks "$program"
}

# from_conda NAME PACKAGE=VERSION...: prints the path of NAME, after installing the packages if necessary.
from_conda() {
    local name=$1 prefix=$cache/conda/${2/=/-}
    shift
    if [ ! -e "$prefix/complete" ]; then
        command -v micromamba >/dev/null || return
        mkdir -p "$cache/conda"
        (
            flock 9
            [ ! -e "$prefix/complete" ] || exit 0
            printf 'installing %s from conda-forge\n' "$*"
            rm -rf "$prefix"
            micromamba create --yes --quiet --prefix "$prefix" --override-channels \
                --channel conda-forge "$@" && touch "$prefix/complete"
        ) 9>"$cache/conda/lock" >&2 || return
    fi
    [ -x "$prefix/bin/$name" ] && printf '%s\n' "$prefix/bin/$name"
}

# require_go WHAT: puts Go on PATH, or exits with the remedy. WHAT names the missing program.
require_go() {
    command -v go >/dev/null || PATH=$PATH:/usr/local/go/bin
    command -v go >/dev/null && return
    printf '%s: %s, or install Go 1.27 or newer to build it\n' "$0" "$1" >&2
    exit 69
}

# find_helm: prints the path of Helm 3 or 4, or fails with the remedy.
find_helm() {
    from_path helm '^v[34]\.' version --short || from_conda helm kubernetes-helm=4.2.0 || {
        printf '%s: Helm is missing: put Helm 3 or 4 on PATH, or install micromamba\n' "$0" >&2
        return 69
    }
}
