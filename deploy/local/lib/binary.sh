# Finds the binary for cluster.sh and the scenarios, which source this file.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd)

# Prints LEASEHOLD_BIN, or else the newer of the checkout's debug and release builds. Builds one if both are missing.
binary() {
    local target=${CARGO_TARGET_DIR:-$root/target}
    local built=$target/debug/leasehold
    [ ! "$target/release/leasehold" -nt "$built" ] || built=$target/release/leasehold
    if [ -n "${LEASEHOLD_BIN:-}" ]; then
        [ -x "$LEASEHOLD_BIN" ] || { echo "LEASEHOLD_BIN=$LEASEHOLD_BIN is not executable" >&2; exit 1; }
    elif [ ! -x "$built" ]; then
        echo "building $built" >&2
        (cd "$root" && cargo build --locked) >&2 || { echo "the build failed: fix it, or set LEASEHOLD_BIN" >&2; exit 1; }
    fi
    echo "${LEASEHOLD_BIN:-$built}"
}
