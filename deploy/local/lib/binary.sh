# Finds the binary and the default directory for cluster.sh and the other scripts that source this file.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd)

# No package contains the tests.
is_checkout() { [ -d "$root/tests" ]; }

# Prints where the cluster's data is kept by default. An installed package is usually read-only.
default_dir() {
    if is_checkout; then echo "$root/.leasehold-local"; else echo "$HOME/.leasehold-local"; fi
}

# Prints LEASEHOLD_BIN, or else the package's binary, or the newer of the checkout's debug and release builds. Builds
# one if both are missing.
binary() {
    local target=${CARGO_TARGET_DIR:-$root/target}
    local built=$target/debug/leasehold
    [ ! "$target/release/leasehold" -nt "$built" ] || built=$target/release/leasehold
    if [ -n "${LEASEHOLD_BIN:-}" ]; then
        [ -x "$LEASEHOLD_BIN" ] || { echo "LEASEHOLD_BIN=$LEASEHOLD_BIN is not executable" >&2; exit 1; }
    elif ! is_checkout; then
        # The archive has the binary at its top, and the .deb installs it on the PATH.
        built=$(PATH=$root:$PATH type -P leasehold) ||
            { echo "leasehold is neither in $root nor on the PATH: set LEASEHOLD_BIN" >&2; exit 1; }
    elif [ ! -x "$built" ]; then
        echo "building $built" >&2
        (cd "$root" && cargo build --locked) >&2 || { echo "the build failed: fix it, or set LEASEHOLD_BIN" >&2; exit 1; }
    fi
    echo "${LEASEHOLD_BIN:-$built}"
}
