# Sourced by the scripts in this directory. Sets `root`, `version`, `repository` and a temporary directory `work`.
set -euo pipefail

root="$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)"
version="$(sed -n 's/^version = "\(.*\)"/\1/p' "$root/Cargo.toml")"
# The address in the install commands and the packages' metadata, without the scheme. Until set-repository
# changes it, its host is in the reserved domain .invalid, which cannot be registered.
repository="$(sed -n 's|^Repository = "https://\(.*\)"|\1|p' "$root/clients/python/pyproject.toml")"
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT

# As `uname -m` names them, and as Debian and container images do.
machines=(x86_64 aarch64)
declare -A architectures=([x86_64]=amd64 [aarch64]=arm64)
jars=(leasehold-client leasehold-shedlock leasehold-spring-integration)

fail() {
  echo "$(basename "$0"): $1" >&2
  exit "${2:-1}"
}

# Prints the comment at the top of the script, and exits.
usage() {
  sed -n '/^[^#]/q; 2,$s/^# \{0,1\}//p' "$0" >&2
  exit 64
}

require_tools() {
  local tool
  for tool; do
    command -v "$tool" >/dev/null || fail "\"$tool\" is not installed: see deploy/release/README.md"
  done
}

native_last() {
  printf '%s\n' "${machines[@]}" | grep -vx "$(uname -m)"
  uname -m
}

# Prints the names of the files that deploy/package builds for machine $1.
server_files() {
  echo "leasehold-linux-$1.tar.gz"
  echo "leasehold_${version}_${architectures[$1]}.deb"
  echo "leasehold-$version-${architectures[$1]}-image.tar"
  echo "leasehold_cli-$version-py3-none-manylinux2014_$1.musllinux_1_1_$1.whl"
}

# Prints the names of all files of a release, except SHA256SUMS.
release_files() {
  local machine
  for machine in "${machines[@]}"; do server_files "$machine"; done
  printf '%s\n' "leasehold-$version-image.tar" "leasehold-chart-$version.tgz" "leasehold-$version.tgz" \
    "leasehold_client-$version"{-py3-none-any.whl,.tar.gz} "leasehold-maven-$version.tar.gz" \
    "${jars[@]/%/-$version.jar}"
}

# Prints what SHA256SUMS must contain for the release in directory $1. Fails if a file is missing.
checksums() {
  release_files | (cd "$1" && xargs sha256sum)
}

is_complete() {
  checksums "$1" >"$work/checksums" && cmp "$work/checksums" "$1/SHA256SUMS"
}

# Prints the changelog's section for this version.
release_notes() {
  awk -v version="$version" '/^## / { is_inside = $2 == version; next } is_inside' "$root/CHANGELOG.md"
}

# Copies stdin, a page in directory $1 of the repository, to stdout, with links that work on another site.
absolute_links() {
  python3 "$root/deploy/release/absolute_links.py" "https://$repository/blob/v$version/${1:+$1/}"
}
