#!/usr/bin/env bash
# Builds the images: build.sh OUT_FOLDER [PROGRAM...]. With docker, podman or buildah they land in its
# store, and as archives in OUT_FOLDER; with none, as archives alone, packed without a container
# tool. PROFILE and BINARIES select the programs, as in ../profile.sh; REGISTRY goes
# before the names; BUILDER is docker, podman, buildah or archive. TARGET=aarch64-unknown-linux-gnu builds for arm64,
# as in ci/env.sh. VERSION is what the images and the programs
# say of themselves in the place of the crates' version; IMAGE_TAG changes only the tag.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
out=$1
shift
programs=("$@")
[ "$#" -gt 0 ] || programs=(shoal shoal-operator shoal-loadtest)
registry=${REGISTRY:+${REGISTRY%/}/}
cd "$here/../.."
. deploy/target.sh
. deploy/profile.sh
version=${VERSION:-}
export SHOAL_VERSION=$version
[ -n "$version" ] || unset SHOAL_VERSION
[ -n "$version" ] || version=$(print_workspace_version)

builder=${BUILDER:-}
if [ -z "$builder" ]; then
    builder=archive
    if docker info >/dev/null 2>&1; then
        builder=docker
    elif command -v podman >/dev/null 2>&1; then
        builder=podman
    elif command -v buildah >/dev/null 2>&1; then
        builder=buildah
    fi
fi

provide_binaries "${programs[@]}"

mkdir -p "$out"
for program in "${programs[@]}"; do
    name=$registry$program:${IMAGE_TAG:-$version}
    context=$out/$program
    "$here/rootfs.sh" "$binaries/$program" "$context/rootfs"
    cp "$context/rootfs/usr/share/$program/sbom.cdx.json" "$out/$program.cdx.json"
    recipe=$here/$program/Containerfile
    archive=$out/$program.tar
    rm -f "$archive"
    case $builder in
    docker)
        docker build --quiet --network none --file "$recipe" --tag "$name" "$context" >/dev/null
        docker save --output "$archive" "$name"
        ;;
    podman | buildah)
        "$builder" build --quiet --network none --timestamp 0 --file "$recipe" --tag "$name" \
            "$context" >/dev/null
        # What `save` writes would be called localhost/NAME where it is loaded.
        "$builder" push --quiet "$name" "docker-archive:$archive:$name"
        ;;
    archive) "$here/archive.sh" "$context/rootfs" "$name" "$archive" "$recipe" ;;
    *)
        printf 'images/build.sh: BUILDER is docker, podman, buildah or archive, not %s\n' "$builder" >&2
        exit 64
        ;;
    esac
    rm -rf "$context"
    printf '%s by %s: %s (%s MiB)\n' "$name" "$builder" "$archive" \
        "$(($(stat -c %s "$archive") >> 20))"
done
