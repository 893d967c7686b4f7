# The runners' own versions change without notice, and their Go is too old for staticcheck and the Redis libraries.
name: tools
description: Installs the toolchains that the tests use
runs:
  using: composite
  steps:
    - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile default
      shell: bash
    - uses: actions/setup-go@v7
      with:
        go-version: "1.26"
        cache: false
    - uses: actions/setup-node@v7
      with:
        node-version: "22"
    - uses: actions/setup-python@v7
      with:
        python-version: "3.11"
    - uses: actions/setup-java@v6
      with:
        distribution: temurin
        java-version: "17"
    # Provides prebuilt test tools, which would otherwise be compiled.
    - uses: mamba-org/setup-micromamba@v3
