# The checks of .ci/run, on a hosted runner.
name: checks

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: checks-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ${{ vars.RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 180
    container:
      # Debian 12, as root: the checks install its packages, and Ubuntu has Chromium only as a snap.
      image: rust:1.100.1-bookworm
      # Tests make network, mount and PID namespaces, and run containerd. They also need an init process
      # that reaps killed members, shared memory for Chromium, and IPv6 on loopback.
      options: --privileged --init --shm-size 2g --sysctl net.ipv6.conf.all.disable_ipv6=0
      # containerd cannot mount overlays on the container's own overlay.
      volumes: [/tmp]
    env:
      CARGO_INCREMENTAL: "0"
      # The checkout belongs to the runner's user, not to root.
      GIT_CONFIG_COUNT: "1"
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v5
        with:
          # Earlier releases come from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: "26"
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # The builds of actions/setup-python need a newer glibc than the container's.
      - run: |
          micromamba create --yes --prefix /opt/python --channel conda-forge "python=$(cat .python-version)" pip
          echo /opt/python/bin >>"$GITHUB_PATH"
      - run: make --keep-going test test-system
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: artefacts
          path: target/artefacts
          if-no-files-found: ignore
