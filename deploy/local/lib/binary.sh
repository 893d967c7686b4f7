# Finds the binary and the default directory for cluster.sh and the other scripts that source this file.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd)

# No package contains the tests.
is_checkout() { [ -d "$root/tests" ]; }

# Prints where the cluster's data is kept by default. An installed package is usually read-only.
default_dir() {
    if is_checkout; then echo "$root/.leasehold-local"; else echo "$HOME/.leasehold-local"; fi
}

# Prints the package's binary, or the newer of the checkout's debug and release builds. Fails if there is none.
own_binary() {
    # The archive has the binary at its top, and the .deb installs it on the PATH.
    is_checkout || { PATH=$root:$PATH type -P leasehold; return; }
    local target=${CARGO_TARGET_DIR:-$root/target}
    local built=$target/debug/leasehold
    [ ! "$target/release/leasehold" -nt "$built" ] || built=$target/release/leasehold
    [ -x "$built" ] && echo "$built"
}

# Prints LEASEHOLD_BIN, or else the own binary. In a checkout, builds one if there is none.
binary() {
    if [ -n "${LEASEHOLD_BIN:-}" ]; then
        [ -x "$LEASEHOLD_BIN" ] || { echo "LEASEHOLD_BIN=$LEASEHOLD_BIN is not executable" >&2; exit 1; }
        echo "$LEASEHOLD_BIN"
    elif ! own_binary; then
        is_checkout || { echo "leasehold is neither in $root nor on the PATH: set LEASEHOLD_BIN" >&2; exit 1; }
        echo "building leasehold in $root" >&2
        (cd "$root" && cargo build --locked) >&2 && own_binary ||
            { echo "the build failed: fix it, or set LEASEHOLD_BIN" >&2; exit 1; }
    fi
}

# Prints the binary that runs the verbs. If LEASEHOLD_BIN names an older release, as in the rehearsal of an upgrade, it
# only runs the nodes: all verbs in one directory must agree on how they find a node.
launcher() {
    local chosen own
    chosen=$(binary) || exit
    if own=$(own_binary) && [ ! "$own" -ef "$chosen" ] && is_older "$chosen" "$own"; then chosen=$own; fi
    echo "$chosen"
}

# is_older BINARY OTHER
is_older() { ! { "$2" --version; "$1" --version; } 2>/dev/null | cut -d ' ' -f 2 | sort -CV; }
