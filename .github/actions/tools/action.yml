# The runners' own versions change without notice, and are older than those that the project requires.
name: tools
description: Installs the toolchains that the tests use
runs:
  using: composite
  steps:
    - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile default
      shell: bash
    - uses: actions/setup-go@v7
      with:
        go-version: "1.27"
        cache: false
    - uses: actions/setup-node@v7
      with:
        node-version: "26"
    - uses: actions/setup-python@v7
      with:
        python-version: "3.15"
    - uses: actions/setup-java@v6
      with:
        distribution: temurin
        java-version: "25"
    # The runner's Maven downloads the required one.
    - run: |
        cd "$RUNNER_TEMP"
        mvn -B -q dependency:copy -Dartifact=org.apache.maven:apache-maven:3.10.3:tar.gz:bin -DoutputDirectory=.
        tar xzf apache-maven-3.10.3-bin.tar.gz
        echo "$PWD/apache-maven-3.10.3/bin" >>"$GITHUB_PATH"
      shell: bash
    # Provides prebuilt test tools, which would otherwise be compiled.
    - uses: mamba-org/setup-micromamba@v3
