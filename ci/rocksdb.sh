#!/usr/bin/env bash
# Fetches RocksDB as its own project builds and publishes it for Java, with the C interface that Shoal
# uses, into the folder that `ci/env.sh` looks in. That saves half an hour of compiling C++ on two
# cores. Exits with 1, and leaves nothing, if the exact version of Cargo.lock cannot be fetched.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# The library, the archive that contains it, and its SHA-256. Another version of RocksDB has other
# sums, and is compiled until they are written here.
CI='' ROCKSDB_COMPILE=1 . ci/env.sh
case "$(uname -s) $shoal_machine" in
"Linux x86_64")
    library=librocksdbjni-linux64.so
    archive=jar:linux64
    sha256=265c656af5c6502cb8d71db1a74858509f706cc47f1a5b6f603c736d11ce677d
    ;;
"Linux aarch64")
    library=librocksdbjni-linux-aarch64.so
    archive=jar
    sha256=7b2d0808c6afae32db39f11cb61cbefffcf460895b1c64ee6193ba02d6bdd23a
    ;;
*) library='' ;;
esac

folder=$rocksdb_folder
[ ! -e "$folder/librocksdb.so" ] || exit 0

give_up() {
    printf 'ci/rocksdb.sh: RocksDB %s is compiled: %s\n' "$rocksdb_version" "$*" >&2
    exit 1
}

[ -n "$library" ] || give_up "nothing to fetch for $shoal_machine"
command -v mvn >/dev/null 2>&1 || give_up "no Maven to fetch it with"
mkdir -p "$shoal_cache"
work=$(mktemp -d "$shoal_cache/rocksdb.XXXXXX")
trap 'rm -rf "$work"' EXIT
artefact=org.rocksdb:rocksdbjni:$rocksdb_version:$archive
timeout 300 mvn --quiet --batch-mode dependency:copy "-Dartifact=$artefact" \
    "-DoutputDirectory=$work" >&2 || give_up "$artefact could not be fetched"
unzip -q "$work"/*.jar "$library" -d "$work/all" || give_up "unzip could not unpack $artefact"
printf '%s  %s\n' "$sha256" "$work/all/$library" | sha256sum --check --quiet >&2 ||
    give_up "$artefact is not what it was"
mkdir "$work/new"
mv "$work/all/$library" "$work/new/librocksdb.so"
mv -T "$work/new" "$folder" 2>/dev/null || [ -e "$folder/librocksdb.so" ]
