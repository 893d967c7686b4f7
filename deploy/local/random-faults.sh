#!/usr/bin/env bash
# Injects one fault after another for three seconds each: every kind in turn, in a random order and on random nodes.
#
#   random-faults.sh [OPTIONS] [SECONDS] [SEED]      (default: 30 seconds; the seed fixes the order of the faults)
#
# Guarantee: no single fault breaks a lock.
. "$(dirname "$0")/lib/scenario.sh"
[ $# -le 2 ] || bad_usage "unexpected argument '$3': options come before SECONDS and SEED"
seconds=${1:-30} seed=${2:-$RANDOM}
[[ $seconds$seed =~ ^[0-9]+$ ]] || bad_usage "SECONDS and SEED must be whole numbers"

kinds=("kill A" "kill leader" "stop A" "stop leader" "wipe A" "isolate A" "isolate leader" "isolate A --clients" "cut A B"
    "cut A B --one-way" "delay A 200ms" "flaky A" "disk A 200ms" "disk A hang" "disk A full" "clock A +1h" "clock ALL -1h")

faults() {
    step "Inject faults for $seconds seconds, with seed $seed"
    RANDOM=$seed end=$((SECONDS + seconds)) unused=""
    while [ "$SECONDS" -lt "$end" ]; do
        index=$((RANDOM % ${#kinds[@]})) node=$((RANDOM % nodes + 1))
        [ -n "$unused" ] || unused=$(printf '<%s>' "${!kinds[@]}")
        [[ $unused = *"<$index>"* ]] || continue
        unused=${unused/"<$index>"/} fault=${kinds[index]/ALL/$all_nodes}
        fault=${fault/A/$node} fault=${fault/B/$((node % nodes + 1))}
        step "cluster.sh $fault"
        cluster $fault
        sleep 3
        { cluster heal && cluster up && cluster cont "$all_nodes"; } 2>"$work/errors" || { cat "$work/errors" >&2; return 1; }
        await_all_nodes
        sleep 1
    done
}

check faults
