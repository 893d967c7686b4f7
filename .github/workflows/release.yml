# Publishes a release for a tag vVERSION. Started by hand, it is a rehearsal: it does the same, but deletes the draft of
# the release instead of publishing it. deploy/release/README.md describes the scripts.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
# Two runs would delete each other's draft.
concurrency: release-${{ github.event_name == 'push' && github.ref || 'rehearsal' }}
env:
  # The version of ci.yml.
  RUSTUP_TOOLCHAIN: 1.100.1
  # Makes a skipped check an error.
  LEASEHOLD_CLIENTS_REQUIRED: "1"
jobs:
  tag:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: deploy/release/check-tag "$TAG"
        env:
          TAG: ${{ github.event_name == 'push' && github.ref_name || '' }}
  ci:
    needs: tag
    uses: ./.github/workflows/ci.yml
  # Each architecture has its own runner, because a profile-guided build must run the binary.
  server:
    needs: tag
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The check of the .deb upgrades from the last release.
          fetch-depth: 0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools
      # The profile-guided build runs the Python client.
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - run: python3 deploy/package --out target/packages
      - run: >
          sudo --preserve-env=HOME,RUSTUP_TOOLCHAIN,LEASEHOLD_CLIENTS_REQUIRED env "PATH=$PATH"
          deploy/package/check target/packages
      - uses: actions/upload-artifact@v7
        with:
          name: server-${{ matrix.runner }}
          path: target/packages/leasehold*
          overwrite: true
  assemble:
    needs: server
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      # The runner has Helm.
      - run: sudo apt-get update -qq && sudo apt-get install -qq -y skopeo umoci qemu-user
      - uses: actions/download-artifact@v8
        with:
          pattern: server-*
          merge-multiple: true
          path: target/packages
      - run: deploy/release/build --servers target/packages
      - run: deploy/release/check target/publish
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: target/publish
          overwrite: true
  publish:
    needs: [ci, assemble]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: target/publish
      - run: deploy/release/publish ${{ github.event_name != 'push' && '--rehearse' || '' }} target/publish
        env:
          GH_TOKEN: ${{ github.token }}
