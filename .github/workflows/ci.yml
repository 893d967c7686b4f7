# The same checks for every pull request and every commit on main. To run them locally: .ci/run
name: ci
on:
  pull_request:
  push:
    branches: [main]
  # A release waits for these checks.
  workflow_call:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
env:
  # Pinned, so that the lints of a new Rust release do not fail an unrelated change.
  RUSTUP_TOOLCHAIN: 1.100.1
  LEASEHOLD_CLIENTS_REQUIRED: "1"
  # .ci/run works in place only in such a directory, and the cache needs a fixed path.
  CHECKOUT: /tmp/a checkout
jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        part: [readme, rigs, lints]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The interfaces are compared with those of the last release.
          fetch-depth: 0
      - uses: ./.github/actions/tools
      # This replaces the runner's MySQL, which .ci/run would not remove.
      - if: matrix.part == 'lints'
        run: sudo apt-get update -qq && sudo apt-get install -qq -y mariadb-server-core mariadb-client
      - run: cp -a . "$CHECKOUT"
      # The key changes with the dependencies. The workspace's own crates are always built again.
      - uses: actions/cache@v6
        with:
          key: ${{ matrix.part }}-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
          path: |
            ~/.cargo/registry
            ~/.cache/go-build
            ~/go/pkg/mod
            ${{ env.CHECKOUT }}/target/debug
            ${{ env.CHECKOUT }}/target/clippy
      # Root installs Redis and other packages, and creates network namespaces.
      - run: >
          sudo --preserve-env=HOME,JAVA_HOME,RUSTUP_TOOLCHAIN,LEASEHOLD_CLIENTS_REQUIRED env "PATH=$PATH"
          "$CHECKOUT/.ci/run" ${{ matrix.part }}
      - run: sudo chown -R "$USER" "$CHECKOUT" ~/.cargo ~/.cache
