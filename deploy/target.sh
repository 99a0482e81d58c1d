# What differs where programs are packed for another machine, sourced by the builds of images and
# packages. TARGET is the Rust target, as in `ci/env.sh`; without it, this machine's.

machine=$(uname -m)
tools=''
if [ -n "${TARGET:-}" ]; then
    if [ "${TARGET%%-*}" != "$machine" ]; then
        machine=${TARGET%%-*}
        tools=$machine-linux-gnu-
    fi
fi
case $machine in
x86_64) architecture=amd64 ;;
aarch64) architecture=arm64 ;;
*) architecture=$machine ;;
esac

# list_libraries PROGRAM: the files of the loader and of all libraries that it names.
list_libraries() {
    if [ -z "$tools" ]; then
        ldd "$1"
    else
        "qemu-$machine-static" "/usr/$machine-linux-gnu/lib/ld-linux-$machine.so.1" \
            --library-path "/usr/$machine-linux-gnu/lib:${ROCKSDB_LIB_DIR:-}" --list "$1"
    fi | sed -nE 's/.* => (\/[^ ]+) .*/\1/p; s/^\t(\/[^ ]+) \(.*/\1/p' | sort -u
}

# run_program PROGRAM ARGUMENT...: with the libraries of this machine's compiler.
run_program() {
    if [ -z "$tools" ]; then
        "$@"
    else
        "qemu-$machine-static" -L "/usr/$machine-linux-gnu" \
            -E "LD_LIBRARY_PATH=/usr/$machine-linux-gnu/lib:${ROCKSDB_LIB_DIR:-}" "$@"
    fi
}
