#!/usr/bin/env bash
# Builds leasehold with profile-guided optimization: builds an instrumented binary, puts load on a local cluster of it,
# and builds again with the recorded profile. This takes twice as long as `cargo build --profile dist`. A log entry
# passes through dozens of short tasks that evict each other's code from the CPU caches, and the profile lets the
# compiler place the hot code together.
#
#   build-profiled.sh          the binary is target/profiled/leasehold afterwards
#
# Needs the llvm-profdata of the compiler's LLVM: `rustup component add llvm-tools`, or the package llvm-NN of a distribution.
#
# Environment:
#   CARGO_TARGET_DIR      as cargo has it
#   LLVM_PROFDATA         the tool, if it is not found
#   LEASEHOLD_LOCAL_PORT  first port of the cluster (default 7600)
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"
fail() { printf 'build-profiled.sh: %s\n' "$1" >&2; exit 1; }

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
work=$target/profiled
host=$(rustc -vV | sed -n 's/^host: //p')
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')

profdata=${LLVM_PROFDATA:-}
for tool in "$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata" "llvm-profdata-$llvm" "/usr/lib/llvm-$llvm/bin/llvm-profdata"; do
    [ -n "$profdata" ] || profdata=$(command -v "$tool" || true)
done
[ -n "$profdata" ] || fail "no llvm-profdata for LLVM $llvm: rustup component add llvm-tools, or install the package llvm-$llvm"

# With its own target, so that what runs while it is built is built as ever.
build() { cargo build --locked --profile dist -p leasehold --target "$host" --config "build.rustflags=['$1']"; }
built=$target/$host/dist/leasehold

rm -rf "$work"
mkdir -p "$work/counts"
build "-Cprofile-generate=$work/counts"
cp "$built" "$work/counting"

export LLVM_PROFILE_FILE="$work/counts/%m_%p.profraw"
export LEASEHOLD_LOCAL_DIR="$work/cluster" LEASEHOLD_LOCAL_PORT=${LEASEHOLD_LOCAL_PORT:-7600} LEASEHOLD_BIN="$work/counting"
cluster() { deploy/local/cluster.sh "$@"; }
trap 'cluster down >/dev/null 2>&1 || true' EXIT
up=$(cluster up 3 2>&1) || fail "$up"
eval "$(grep ^export <<<"$up")"
load() { "$work/counting" bench "$@" >/dev/null; }
load uncontended --concurrency 1 --connections 1 --seconds 5
load uncontended --concurrency 16 --connections 1 --seconds 5
load uncontended --concurrency 64 --connections 8 --seconds 5
load uncontended --concurrency 256 --connections 1 --seconds 10
load uncontended --concurrency 64 --connections 8 --seconds 5 --unary
load contended --concurrency 256 --locks 8 --seconds 5
load mixed --concurrency 64 --seconds 5
load sessions --seconds 5
# Each process writes down its counts when it ends.
cluster down
trap - EXIT
"$profdata" merge -o "$work/leasehold.profdata" "$work"/counts/*.profraw

build "-Cprofile-use=$work/leasehold.profdata"
cp "$built" "$work/leasehold"
rm -rf "$work/counts" "$work/counting" "$work/cluster"
printf 'built %s\n' "$work/leasehold"
