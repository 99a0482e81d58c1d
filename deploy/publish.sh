#!/usr/bin/env bash
# Publishes this version: publish.sh OUT_FOLDER [--json]. Pushes the images and the chart to REGISTRY,
# and writes the packages, the chart, bills of materials and SHA256SUMS into OUT_FOLDER.
#
#   REGISTRY=host/path   with PLAIN_HTTP=1 if it has no TLS, and FLAT=1 if it allows only ACCOUNT/NAME
#   REGISTRY_USER, REGISTRY_PASSWORD   the login; by default the stored logins of skopeo and Helm
#   RELEASE_TAG=v1.2.3   refuse to publish unless the sources have this version
#   PROFILE=dist         or release, dev or quick; BINARIES=folder takes programs that are already built
#   PGO=0                no profile-guided optimisation. By default, dist has it unless TARGET is set
#
# Everything is built before the first push, and the chart is pushed last. A version whose chart is in
# the registry is therefore complete, and is never replaced. A run that failed can be repeated.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
. ci/programs.sh
[[ ${PROFILE:-dist} != dist || -n ${TARGET:-} ]] || PGO=${PGO:-1}
. deploy/profile.sh
. deploy/registry.sh
# Compilers and build scripts do not inherit the password.
export -n REGISTRY_PASSWORD

readonly PROGRAMS=(shoal shoal-operator shoal-loadtest)
version=$(print_workspace_version)
chart=$(print_chart_url)
chart_name=${chart##*/}
skopeo_flags=()
helm_flags=()
[ "$registry_tls" = true ] || helm_flags=(--plain-http)

check_version() {
    [ "${RELEASE_TAG:-v$version}" = "v$version" ] ||
        fail 64 "RELEASE_TAG is $RELEASE_TAG, but Cargo.toml has $version: use the tag v$version, or change the version"
    [ "${VERSION:-$version}" = "$version" ] ||
        fail 64 "VERSION is $VERSION, but Cargo.toml has $version: unset VERSION, or change the version"
}

# skopeo and Helm read the same format. The file is deleted when the script ends.
log_in() {
    [ -n "${REGISTRY_USER:-}${REGISTRY_PASSWORD:-}" ] || return 0
    [[ -n ${REGISTRY_USER:-} && -n ${REGISTRY_PASSWORD:-} ]] ||
        fail 64 "only one of REGISTRY_USER and REGISTRY_PASSWORD is set: set both, or neither"
    skopeo_flags+=(--authfile "$work/login.json")
    helm_flags+=(--registry-config "$work/login.json")
    skopeo --command-timeout "${QUERY_SECONDS_MAX}s" login "${skopeo_flags[@]}" --tls-verify="$registry_tls" \
        --username "$REGISTRY_USER" --password-stdin "${registry%%/*}" <<<"$REGISTRY_PASSWORD" ||
        fail 77 "cannot log in to ${registry%%/*}: check REGISTRY, REGISTRY_USER and REGISTRY_PASSWORD"
    if is_docker_hub; then
        # Helm looks for this login under Docker's key, which skopeo does not write.
        jq '.auths["https://index.docker.io/v1/"] = first(.auths[])' "$work/login.json" >"$work/helm-login.json"
        helm_flags[-1]=$work/helm-login.json
    fi
}

check_unpublished() {
    if is_in_registry "$(print_chart_path):$version" "${skopeo_flags[@]}"; then
        fail 73 "$chart:$version is already published: raise the version in Cargo.toml"
    fi
}

# The published chart names its own registry, so that it installs without values.
package_chart() {
    cp -RL deploy/helm/shoal "$work/chart"
    sed -i "s|^registry: \"\"\$|registry: \"$registry\"|" "$work/chart/values.yaml"
    grep -qxF "registry: \"$registry\"" "$work/chart/values.yaml" ||
        fail 65 "the chart's values.yaml lacks the line \`registry: \"\"\`: restore it"
    sed -i "s|^name: shoal\$|name: $chart_name|" "$work/chart/Chart.yaml"
    "$helm" package "$work/chart" --version "$version" --app-version "$version" --destination "$work/files"
}

build_files() {
    printf '== Building %s\n' "$version"
    package_chart
    provide_binaries "${PROGRAMS[@]}"
    BINARIES=$binaries BUILDER=archive REGISTRY=$registry deploy/images/build.sh "$work/images" "${PROGRAMS[@]}"
    BINARIES=$binaries deploy/packages/build.sh "$work/files"
    cp "$work"/images/*.cdx.json "$work/files"
}

push_images() {
    local program
    for program in "${PROGRAMS[@]}"; do
        printf '== Pushing %s\n' "$registry/$program:$version"
        push_image "$work/images/$program.tar" "$program:$version" "${skopeo_flags[@]}" --digestfile "$work/digest"
        printf '%s@%s\n' "$registry/$program:$version" "$(<"$work/digest")" >>"$work/files/images.txt"
    done
}

[[ " $* " != *' --help '* ]] || exec sed -n '2,/^set /s/^# \?//p' deploy/publish.sh
[[ ${1:--} != -* && ${*:2} =~ ^(--json)?$ ]] || fail 64 "usage: publish.sh OUT_FOLDER [--json]"
out=$1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
{
    check_registry
    check_version
    helm=$(find_helm)
    log_in
    check_unpublished
    mkdir -p "$out"
    build_files
    push_images
    (cd "$work/files" && sha256sum -- *) >"$out/SHA256SUMS"
    cp "$work"/files/* "$out"
    "$helm" push "$work/files/$chart_name-$version.tgz" "${chart%/*}" "${helm_flags[@]}" ||
        fail 1 "the images are pushed, but the chart is not: check \`$helm registry login $(cut -d/ -f3 <<<"$chart")\`," \
            "and repeat this command"
} >&2
if [ "${2:-}" = --json ]; then
    jq -Rn --arg version "$version" --arg chart "$chart" --arg folder "$out" \
        '{$version, $chart, images: [inputs], $folder}' "$out/images.txt"
else
    printf '\nPublished %s. The packages and checksums are in %s. To install the operator:\n' "$version" "$out"
    printf '  helm install shoal %s --version %s --namespace shoal-system --create-namespace%s\n' \
        "$chart" "$version" "$([ "$registry_tls" = true ] || printf ' --plain-http')"
fi
