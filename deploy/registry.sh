# shellcheck shell=bash
# What the scripts that push to a registry share. Sourced in the repository's root.
#
#   REGISTRY       a host and an optional path, such as registry.example.com/team
#   PLAIN_HTTP=1   the registry has no TLS
#   FLAT=1         the registry allows only ACCOUNT/NAME; Docker Hub is known to

readonly QUERY_SECONDS_MAX=60

# Image names are in lower case, but the name of a Git repository need not be.
registry=${REGISTRY:-}
registry=${registry,,}
registry=${registry%/}
registry_tls=true
[ "${PLAIN_HTTP:-}" != 1 ] || registry_tls=false

is_docker_hub() {
    [[ ${registry%%/*} =~ ^((index|registry-1)\.)?docker\.io$ ]]
}

# The chart's path below the registry. Beside the images it needs a name of its own.
print_chart_path() {
    if is_docker_hub || [ "${FLAT:-}" = 1 ]; then echo shoal-chart; else echo charts/shoal; fi
}

# Older versions of Helm do not know that Docker Hub's API has another host.
print_chart_url() {
    local base=$registry
    ! is_docker_hub || base=registry-1.docker.io/${registry#*/}
    printf 'oci://%s/%s\n' "$base" "$(print_chart_path)"
}

# fail STATUS MESSAGE...
fail() {
    printf '%s: %s\n' "$0" "${*:2}" >&2
    exit "$1"
}

# Container tools read a first part without a dot or port as an account at their default registry, so
# `team/shoal` would be sent to a host that nobody named.
check_registry() {
    local pattern='^(localhost|[a-z0-9.-]+(\.[a-z0-9-]+|:[0-9]+))(/[a-z0-9][a-z0-9._-]*)*$'
    [[ $registry != *@* ]] || fail 64 "REGISTRY contains a login: remove it, and use skopeo login"
    [[ $registry =~ $pattern ]] || fail 64 "REGISTRY is \"$registry\":" \
        "give a host and an optional path, without a scheme, such as registry.example.com/team"
    ! is_docker_hub || [[ $registry =~ ^[^/]+/[^/]+$ ]] ||
        fail 64 "REGISTRY is \"$registry\": Docker Hub needs an account and no further path, such as docker.io/team"
    command -v skopeo >/dev/null || fail 69 "skopeo is missing: install it to push images"
}

# is_in_registry NAME:TAG [SKOPEO_FLAG...]: exits if the registry is unreachable, or a login is missing.
is_in_registry() {
    local error
    if error=$(skopeo --command-timeout "${QUERY_SECONDS_MAX}s" inspect --raw "${@:2}" \
        --tls-verify="$registry_tls" "docker://$registry/$1" 2>&1 >/dev/null); then
        return 0
    fi
    if [[ ${error,,} =~ denied|unauthorized|forbidden ]] &&
        ! skopeo login --get-login "${@:2}" "$registry" >/dev/null 2>&1; then
        fail 77 "$registry needs a login: run \`skopeo login ${registry%%/*}\`: $error"
    fi
    # These are the registry protocol's error codes. Some registries deny access to a repository that
    # does not exist yet. Any other failure does not show that the name is free.
    [[ ${error,,} =~ (manifest|name)\ unknown|not\ found|denied|unauthorized ]] ||
        fail 69 "cannot query $registry: check REGISTRY, and set PLAIN_HTTP=1 if it has no TLS: $error"
    return 1
}

# push_image ARCHIVE NAME:TAG [SKOPEO_FLAG...]
push_image() {
    skopeo copy --retry-times 3 --dest-tls-verify="$registry_tls" "${@:3}" \
        "docker-archive:$1" "docker://$registry/$2" ||
        fail 1 "cannot push $registry/$2: check that your login is valid and may write there, and repeat this command"
}
