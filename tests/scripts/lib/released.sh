# Sourced from the root of the repository. Unpacks the last release, and sets `commit` and `checkout`.
commit="$(cat tests/scripts/lib/interfaces/released)"
git cat-file -e "$commit^{commit}" 2>/dev/null ||
  { echo "this clone lacks the released commit $commit: run \`git fetch --unshallow\`" >&2 && exit 1; }
checkout="target/released/$commit"
mkdir -p "$checkout"
# Unpack only once, because another check may be using these files.
flock "$checkout" bash -eo pipefail -c '[ ! -e "$1/.unpacked" ] || exit 0
  git archive "$0" | tar --extract --no-same-owner --directory "$1"
  touch "$1/.unpacked"' "$commit" "$checkout"

# Prints the path of the release's binary. Builds it unless LEASEHOLD_OLD_BIN names it.
released_binary() {
  [ -n "${LEASEHOLD_OLD_BIN-}" ] || (cd "$checkout" && cargo build --locked --target-dir target --bin leasehold) || return
  echo "${LEASEHOLD_OLD_BIN:-$checkout/target/debug/leasehold}"
}
