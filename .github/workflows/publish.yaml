# Publishes a tag such as v1.2.3. CONTRIBUTING.md lists the repository's variables and secrets.
name: publish

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

concurrency: publish-${{ github.ref }}

env:
  RELEASE_TAG: ${{ github.ref_name }}

jobs:
  checks:
    uses: ./.github/workflows/checks.yaml

  publish:
    needs: checks
    runs-on: ${{ vars.RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 360
    # The images contain this system's libraries, and the packages need at least its glibc.
    container: rust:1.100.1-bookworm
    permissions:
      contents: read
      packages: write
    env:
      # Linking one program takes 6 GB of memory. The standard runner has 16 GB, but 8 GB in a private repository.
      CARGO_BUILD_JOBS: ${{ github.event.repository.private && !vars.RUNNER && '1' || '2' }}
      # Linking the program that is trained takes 8 GB.
      PGO: ${{ github.event.repository.private && !vars.RUNNER && '0' || '1' }}
      # The checkout belongs to the runner's user, not to root.
      GIT_CONFIG_COUNT: "1"
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: rustup component add llvm-tools
      - run: make publish
        env:
          REGISTRY: ${{ contains(vars.REGISTRY, '/') && vars.REGISTRY || format('{0}/{1}', vars.REGISTRY, github.repository) }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER || github.actor }}
          # The workflow's token is not a default, because the registry may belong to somebody else.
          REGISTRY_PASSWORD: ${{ vars.REGISTRY_LOGIN == 'workflow' && github.token || secrets.REGISTRY_PASSWORD }}
      - uses: actions/upload-artifact@v4
        with:
          name: publish
          path: target/publish
          if-no-files-found: error

  # A job of its own, so that the build has no permission to write to the repository.
  release:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          name: publish
          path: target/publish
      - run: make github-release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
