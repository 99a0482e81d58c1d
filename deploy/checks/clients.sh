#!/usr/bin/env bash
# Real clients read from real servers through a cluster, cold by node 0 and with empty caches of their
# own by node 1: clients.sh [--quick] [--json] [ROW...]. Prints what each row cost its origin, and fails
# when node 1 cost more than 1 % of the content, a file differs, or somebody without rights got a byte.
# A third run has the upstream stopped, and must still get public content.
# The rows of web sites, gRPC and video have checks of their own: see clients/web.py.
#
#   CLIENTS  the folder that is left to look at: logs of clients, servers and members
#
# The tools that Debian has come from `ci/deps.sh clients`. The others are kept outside the checkout.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# What Python has: the clients of buckets and of model hubs.
python_tools=(awscli==1.46.3 boto3==1.45.15 huggingface_hub==2.10.0 pyarrow==27.0.0)
# It is large and no quick row needs it, so it has an environment of its own.
transformers=(transformers==5.27.1 huggingface_hub==2.10.0)
# Nor do quick rows need these: gRPC, Azure's SDKs and emulator, video players, Yarn and Vite.
sdks=(azure-storage-blob==12.31.1 grpcio==1.86.1)
node_tools=(@azure/storage-blob@12.32.0 azurite@3.35.0 hls.js@1.7.5 shaka-player@4.16.50
    @yarnpkg/cli-dist@4.19.0 vite@8.4.6)
# A server for buckets, and clients, as PROGRAM:PACKAGE. They come from conda-forge where PATH has none.
conda_tools=(minio:minio-server=2025.01.20.14.49.07 rclone:rclone=1.73.3 s5cmd:s5cmd=2.3.0
    helm:kubernetes-helm=4.2.0 pnpm:pnpm=10.33.0 uv:uv=0.12.21 crane:crane=0.21.6 cosign:cosign=3.0.4
    ollama:ollama=0.24.0=cpu_hacd46da_0 gradle:gradle=9.3.1 llama-completion:llama.cpp=9222=cpu_mkl_h261e0c4_0)

cache=${XDG_CACHE_HOME:-$HOME/.cache}/shoal/clients
quick=
[[ " $* " != *" --quick "* ]] || quick=yes

# Without its tools the quick run, which is part of `make test-system`, is skipped.
give_up() {
    [ -z "$quick" ] || exec ci/skip.sh clients "$*"
    printf 'clients.sh: not run: %s\n' "$*" >&2
    exit 69
}

[ -z "$quick" ] || [ "$(id -u)" -eq 0 ] || give_up "containerd needs root"
for program in skopeo docker-registry containerd ctr git-lfs apt-ftparchive nginx openssl npm go; do
    PATH="$PATH:/usr/sbin:/sbin" command -v "$program" >/dev/null ||
        give_up "$program is missing: run ci/deps.sh clients, and install Go and Node.js with npm"
done

if [ -z "$quick" ]; then
    for program in dnf createrepo_c rpmbuild mvn podman micromamba; do
        command -v "$program" >/dev/null ||
            give_up "$program is missing: run ci/deps.sh more-clients, and install micromamba"
    done
fi

# install_python FOLDER PACKAGE...: a finished installation has its list beside it, and another list
# installs anew.
install_python() {
    local folder=$1
    shift
    [ "$(cat "$folder/complete" 2>/dev/null)" != "$*" ] || return 0
    mkdir -p "$cache"
    rm -rf "$folder"
    python3 -m venv "$folder"
    "$folder/bin/pip" install --quiet --disable-pip-version-check "$@" || give_up "pip could not install $*"
    printf '%s\n' "$*" >"$folder/complete"
}
venv=$cache/python
install_python "$venv" "${python_tools[@]}"
[ -n "$quick" ] || install_python "$cache/transformers" "${transformers[@]}"
export TRANSFORMERS_PYTHON=$cache/transformers/bin/python3
[ -n "$quick" ] || install_python "$cache/sdks" "${sdks[@]}"
if [ -z "$quick" ] && [ "$(cat "$cache/node/complete" 2>/dev/null)" != "${node_tools[*]}" ]; then
    rm -rf "$cache/node"
    npm install --prefix "$cache/node" --ignore-scripts --no-audit --no-fund --loglevel error \
        "${node_tools[@]}" >/dev/null || give_up "npm could not install ${node_tools[*]}"
    printf '%s\n' "${node_tools[*]}" >"$cache/node/complete"
fi
export SDK_PYTHON=$cache/sdks/bin/python3 NODE_MODULES=$cache/node/node_modules
for tool in "${conda_tools[@]}"; do
    program=${tool%%:*} package=${tool#*:}
    # Java cuts the path of Gradle's agent at an equals sign.
    prefix=$cache/${package//=/-}
    PATH="$PATH:$prefix/bin"
    if [ -z "$quick" ] && ! command -v "$program" >/dev/null; then
        micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge \
            "$package" >/dev/null
    fi
done

folder=${CLIENTS:-${CARGO_TARGET_DIR:-target}/clients}
rm -rf "$folder"
mkdir -p "$folder"
export PATH="$venv/bin:$PATH:/usr/sbin:/sbin"
exec env PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=deploy/checks/live \
    python3 deploy/checks/clients/main.py --folder "$folder" "$@"
