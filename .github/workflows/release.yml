# Publishes the packages for a tag vVERSION. To build them locally: python3 deploy/package
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  packages:
    strategy:
      matrix:
        machine: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.machine }}
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
        with:
          # The check of the .deb upgrades from the last release.
          fetch-depth: 0
      # For the profile-guided build.
      - run: rustup component add llvm-tools
      - run: python3 deploy/package --tag "$GITHUB_REF_NAME" --out packages
      - run: sudo --preserve-env=PATH,HOME deploy/package/check packages
      - run: mv packages/SHA256SUMS "packages/SHA256SUMS-$(uname -m)"
      # Whichever machine is first makes the release.
      - run: |
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "$GITHUB_REF_NAME" --notes-file CHANGELOG.md ||
            gh release view "$GITHUB_REF_NAME"
      - run: gh release upload "$GITHUB_REF_NAME" packages/*
