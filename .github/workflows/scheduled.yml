# Runs a rotating part of each long tier every night, with seeds that derive from the run number.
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
  RUSTUP_TOOLCHAIN: 1.95.0
  LEASEHOLD_CLIENTS_REQUIRED: "1"
jobs:
  kubernetes:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The test upgrades from an earlier commit.
          fetch-depth: 0
      - uses: ./.github/actions/tools
      # The runner has Docker, kind, kubectl and Helm.
      - run: .ci/kind
  slices:
    strategy:
      fail-fast: false
      matrix:
        tier:
          - simulation
          - seeded-bugs
          - instruction-counts
          - failpoints
          - nemesis
          - lasting-faults
          - sim-faults
          - model-check
          - fuzz
          - waiters
          - sim-cases
          - libraries
          - runbooks
          - moves
          - zoo
          - fence
          - released
          - packages
          - rustdoc
          - portability
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # A shared runner can miss the time limits of this tier. Its job then fails, but the workflow does not.
    continue-on-error: ${{ matrix.tier == 'lasting-faults' }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The tier `released` builds an earlier commit.
          fetch-depth: 0
      - uses: ./.github/actions/tools
      # Root injects network and disk faults.
      - run: >
          sudo --preserve-env=HOME,JAVA_HOME,RUSTUP_TOOLCHAIN,LEASEHOLD_CLIENTS_REQUIRED env "PATH=$PATH"
          .ci/scheduled ${{ matrix.tier }} ${{ github.run_number }}
      - if: failure()
        run: sudo chown -R "$USER" target
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.tier }}
          path: |
            target/evidence
            target/nemesis
