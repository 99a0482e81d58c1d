# Environment of every build, sourced by the Makefile's recipes and by hand (`. ci/env.sh`), so
# that all of them share one build. What is already set wins.

shoal_cache=${XDG_CACHE_HOME:-$HOME/.cache}/shoal
rocksdb_version=$(sed -n '/^name = "librocksdb-sys"$/{n;s/.*+\(.*\)"/\1/p;}' Cargo.lock)

# jemalloc's makefile asks for full debug information, which takes long to write.
export CFLAGS="${CFLAGS:--g0}"

# AWS-LC then takes its seed from the kernel. Measuring the CPU's jitter instead delays every start of a program.
export AWS_LC_SYS_NO_JITTER_ENTROPY="${AWS_LC_SYS_NO_JITTER_ENTROPY:-1}"

# TARGET=aarch64-unknown-linux-gnu builds for arm64 on an x86-64 machine, with Debian's cross compiler.
shoal_machine=$(uname -m)
rocksdb_folder=$shoal_cache/rocksdb-$rocksdb_version
if [ "${TARGET:-}" = aarch64-unknown-linux-gnu ] && [ "$shoal_machine" != aarch64 ]; then
    shoal_machine=aarch64
    rocksdb_folder=$rocksdb_folder-aarch64
    export CARGO_BUILD_TARGET=$TARGET
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
    export CC_aarch64_unknown_linux_gnu=aarch64-linux-gnu-gcc CXX_aarch64_unknown_linux_gnu=aarch64-linux-gnu-g++
    export BINDGEN_EXTRA_CLANG_ARGS_aarch64_unknown_linux_gnu=-I/usr/aarch64-linux-gnu/include
fi

# What `ci/rocksdb.sh` fetched replaces half an hour of compiling. ROCKSDB_COMPILE=1 compiles RocksDB
# into the programs instead, for machines where that folder does not exist.
if [ -z "${ROCKSDB_COMPILE:-}" ] && [ -e "$rocksdb_folder/librocksdb.so" ]; then
    export ROCKSDB_LIB_DIR="$rocksdb_folder"
    export LD_LIBRARY_PATH="$ROCKSDB_LIB_DIR${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}"
elif command -v ccache >/dev/null 2>&1; then
    # This keeps RocksDB's objects outside the checkout. Other builds gain little from it, and Cargo
    # would repeat them on the day that ccache is installed, because the compiler's name changes.
    export CC="${CC:-ccache gcc}" CXX="${CXX:-ccache g++}"
    export CCACHE_DIR="${CCACHE_DIR:-$shoal_cache/ccache}"
fi
