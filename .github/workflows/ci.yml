# The same checks for every pull request and every commit on main. To run them locally: .ci/run
name: ci
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
env:
  # Pinned, so that the lints of a new Rust release do not fail an unrelated change.
  RUSTUP_TOOLCHAIN: 1.95.0
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile default
      # Provides prebuilt test tools, which would otherwise be compiled.
      - uses: mamba-org/setup-micromamba@v2
      # Root installs Redis and other packages, and creates network namespaces.
      - run: sudo --preserve-env=HOME,RUSTUP_TOOLCHAIN env "PATH=$PATH" .ci/run
