# Runs .ci/run from nothing and every long tier each night, with seeds that derive from the run number.
# To repeat a job locally: .ci/scheduled TIER RUN_NUMBER
name: scheduled
on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
env:
  # The baselines of the instruction counts apply only to this version.
  RUSTUP_TOOLCHAIN: 1.100.1
  LEASEHOLD_CLIENTS_REQUIRED: "1"
  CACHED_PATHS: |
    ~/.cargo/registry
    target/debug
    target/release
jobs:
  # All jobs share one cache of compiled dependencies: a cache for each would exceed the repository's quota.
  prepare:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    outputs:
      cache-key: ${{ steps.plan.outputs.cache-key }}
      tiers: ${{ steps.plan.outputs.tiers }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: plan
        shell: bash
        run: |
          tiers="$(tests/run evidence --list | jq -nRc '[inputs | split("/")[0]] | unique')"
          echo "tiers=$tiers" >>"$GITHUB_OUTPUT"
          echo "cache-key=scheduled-$RUSTUP_TOOLCHAIN-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}" >>"$GITHUB_OUTPUT"
      - id: cache
        uses: actions/cache@v6
        with:
          key: ${{ steps.plan.outputs.cache-key }}
          path: ${{ env.CACHED_PATHS }}
          lookup-only: true
      # The jobs build the workspace's own crates again, so those are not kept.
      - if: steps.cache.outputs.cache-hit != 'true'
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
          cargo optimized test --locked --workspace --no-run
          cargo optimized build --locked --workspace --release --bin leasehold --bin sim
          cargo clean --workspace
          cargo clean --workspace --release
  # Without a cache, this shows that a new machine passes, and runs every scenario with every client.
  from-nothing:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The interfaces are compared with those of the last release.
          fetch-depth: 0
      - uses: ./.github/actions/tools
      # This replaces the runner's MySQL, which .ci/run would not remove.
      - run: sudo apt-get update -qq && sudo apt-get install -qq -y mariadb-server-core mariadb-client
      - run: sudo --preserve-env=HOME,JAVA_HOME,RUSTUP_TOOLCHAIN,LEASEHOLD_CLIENTS_REQUIRED env "PATH=$PATH" .ci/run
  kubernetes:
    needs: prepare
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The test upgrades from the last release.
          fetch-depth: 0
      - uses: ./.github/actions/tools
      - uses: actions/cache/restore@v6
        with:
          key: ${{ needs.prepare.outputs.cache-key }}
          path: ${{ env.CACHED_PATHS }}
      # The runner has Docker, kind, kubectl and Helm.
      - run: .ci/kind
  tier:
    needs: prepare
    strategy:
      fail-fast: false
      matrix:
        tier: ${{ fromJSON(needs.prepare.outputs.tiers) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # A shared runner can miss the time limits of this tier. Its job then fails, but the workflow does not.
    continue-on-error: ${{ matrix.tier == 'persistent-faults' }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # Some tiers build the last release.
          fetch-depth: 0
      - uses: ./.github/actions/tools
      - uses: actions/cache/restore@v6
        with:
          key: ${{ needs.prepare.outputs.cache-key }}
          path: ${{ env.CACHED_PATHS }}
      # Root injects network and disk faults.
      - run: >
          sudo --preserve-env=HOME,JAVA_HOME,RUSTUP_TOOLCHAIN,LEASEHOLD_CLIENTS_REQUIRED env "PATH=$PATH"
          .ci/scheduled ${{ matrix.tier }} ${{ github.run_number }}
      - if: failure()
        run: sudo chown -R "$USER" .
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.tier }}
          path: |
            target/artifacts
            target/nemesis
            target/zoo
            tests/fuzz/artifacts
