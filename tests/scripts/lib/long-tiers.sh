# The parts of each long tier, in the form `part TIER/NAME COMMAND...`. tests/scripts/evidence sources this file from
# the root of the repository, after it has defined `part`, `run_number` (0 outside the nightly workflow) and `seed`.
# shellcheck shell=bash disable=SC2154

# The variable makes the tests build their nodes with the same optimization.
optimized() { LEASEHOLD_TEST_OPTIMIZED=1 cargo optimized "$@"; }
# With --workspace, all commands share the compiled dependencies.
build() { optimized build --locked --workspace "$@"; }
run_tests() { optimized test --locked --workspace "$@"; }

# run_program PROFILE NAME [ARGS]
run_program() {
  build --profile "$1" --bin "$2" && "${CARGO_TARGET_DIR:-target}/${1/dev/debug}/$2" "${@:3}"
}

# run_script PROFILE NAME [ARGS]: builds the binary that the script tests.
run_script() {
  build --profile "$1" --bin leasehold && tests/run "${@:2}"
}

# run_nemesis NAME [ARGS]
run_nemesis() {
  build --bin leasehold && run_program dev nemesis --short --out "target/nemesis/$1-$seed" "${@:2}"
}

run_fallback_tests() {
  # Without this build, the tests of `chaos` would build a binary that lacks the feature.
  build --features leasehold/posix-fallbacks --bin leasehold &&
    run_tests --features leasehold/posix-fallbacks --test cli --test tools -- chaos:: demo:: dev_ lock:: \
      lock_descendants:: lock_killed:: lock_stop:: lock_survivors:: lock_terminal:: lock_transparency:: \
      --skip each_group_is_attacked
}

run_moves() {
  LEASEHOLD_MOVE_SEEDS="$seed..$((seed + 300))" run_tests --test interop careless_operator -- --nocapture
}

run_client_suite() {
  build --bin transport-driver && run_script dev check/client-suite "$@"
}

run_scaling() {
  # The driver is also built for release, because a debug build's fixed costs would hide growth.
  build --release --bin transport-driver &&
    run_script release measure/scaling --seed "$seed" --rust-driver "${CARGO_TARGET_DIR:-target}/release/transport-driver"
}

part simulation/seeds run_program release sim --seeds 1000 --seed "$seed" --once
# These seeds run twice, which checks that they are repeatable, and with debug assertions.
part simulation/repeated run_program dev sim --seeds 100 --seed "$((seed + 1000))"
# Long enough for the cluster to discard its records of old holds. At distant sites, one client would make too little
# progress.
part simulation/long run_program dev sim --seeds 4 --seed "$((seed + 5))" --steps 75000 \
  --clients 1 --round-trip 0 --once

part seeded-bugs/all run_program dev seeded-bugs --trust-baseline
part instruction-counts/all tests/run measure/instructions
part scaling/all run_scaling
part failpoints/all run_tests --features leasehold-system-tests/failpoints --test failpoints

part nemesis/three-nodes run_nemesis three-nodes --runs 80 --at-once 4 --seed "$seed"
part nemesis/five-nodes run_nemesis five-nodes --runs 40 --at-once 2 --nodes 5 --seed "$((seed + 1000))"
part nemesis/tokens run_nemesis tokens --workload tokens --seed "$seed"

part persistent-faults/three-nodes run_script release faults/persistent
part persistent-faults/five-nodes run_script release faults/persistent --nodes 5
part persistent-faults/dead-follower run_script release faults/persistent --nodes 5 --dead-follower
part persistent-faults/five-sites run_script release faults/distant-sites --seed "$seed"
part persistent-faults/three-sites run_script release faults/distant-sites --seed "$seed" --sites 2+2+1
part persistent-faults/mixed-versions run_script release check/released failover
part persistent-faults/mixed-versions-distant run_script release check/released failover --round-trip 150
part persistent-faults/slow-locks run_script release faults/slow-locks --seed "$seed"
part persistent-faults/monitoring run_script release deploy/monitoring

part sim-faults/all run_program dev seeded-bugs --simulation

part model-check/small run_program dev model-check --small
# This needs more memory than the workflow's runners have.
[ "$run_number" != 0 ] || part model-check/large run_program dev model-check

part fuzz/all env SEED="$seed" tests/fuzz/run 120 2 tests/fuzz/targets/*.rs
part waiters/all run_tests --test cluster -- --ignored
part sim-cases/all run_tests --test sim -- --ignored
# Each test keeps two cores busy. Side by side, they exceed the libraries' own timeouts.
part libraries/all run_tests --test interop -- --ignored --test-threads 1
part libraries/client-restarts run_client_suite --scenarios 'restart-*'

part runbooks/all run_tests --test manual -- --ignored
part runbooks/sequences run_script release deploy/procedures --seed "$seed" --sequences 40
part moves/all run_moves
part zoo/all run_script dev faults/zoo --first-seed "$seed"

for database in sqlite postgresql pgbouncer mysql; do
  part "fence/$database" run_script dev faults/fence "$database"
done
# The packages of MySQL and MariaDB conflict, and the nightly job has MySQL.
[ "$run_number" != 0 ] || part fence/mariadb run_script dev faults/fence mariadb

for check in upgrade production clients server; do
  part "released/$check" tests/run check/released "$check"
done

part advisories/all tests/run check/advisories
part packages/all deploy/package/check --profile dev
# Rust links for arm64 with another linker. The build also runs the binary under QEMU, where only a static one starts.
part packages/arm64 python3 deploy/package --machine aarch64 --profile dev --out target/packages-arm64-dev
part rustdoc/all optimized doc --locked --workspace --no-deps --config "build.rustdocflags=['-Dwarnings']"

part portability/macos tests/run check/portability
part portability/fallbacks run_fallback_tests
