#!/usr/bin/env bash
# Three workers increment a fenced counter under one lock, while random faults hit the cluster. Now and then, a worker
# pauses for longer than its TTL between its read and its write.
#
#   random-faults.sh [OPTIONS] [SECONDS] [SEED]      (default: 30 seconds; the seed fixes the order of the faults)
#
# Guarantee: no increment is lost, and no worker is overtaken by another while its lease lasts.
. "$(dirname "$0")/lib/scenario.sh"
seconds=${1:-30} seed=${2:-$RANDOM} ttl=3
[[ $seconds$seed =~ ^[0-9]+$ ]] || bad_usage "SECONDS and SEED must be whole numbers"

# The storage: `counter TOKEN` reads, and `counter TOKEN VALUE` writes. The fence rejects a token that is lower than the
# highest one so far. mkdir makes each call atomic, as a transaction would.
counter() {
    local highest value status=1
    until mkdir "$work/busy" 2>/dev/null; do sleep 0.01; done
    read -r highest value <"$work/counter"
    if [ "$1" -ge "$highest" ]; then echo "$1 ${2:-$value}" >"$work/counter" && echo "$value" && status=0; fi
    rmdir "$work/busy"
    return "$status"
}

worker() {
    local requested token value
    until [ -e "$work/stop" ]; do
        requested=$SECONDS
        token=$(leasehold acquire counter --ttl "${ttl}s" --wait 1s --timeout 1s -o json 2>/dev/null | field token) || continue
        if value=$(counter "$token") && work_for_a_while && counter "$token" $((value + 1)) >/dev/null; then
            echo "written $token"
        elif [ $((SECONDS - requested)) -lt "$ttl" ]; then
            echo "overtaken $token"
        else
            echo "fenced $token"
        fi >>"$work/results"
        leasehold release counter "$token" --timeout 1s >/dev/null 2>&1 || true
    done
}

work_for_a_while() { if ((RANDOM % 30)); then sleep 0.05; else sleep $((ttl + 1)); fi; }
count() { grep -c "^$1 " "$work/results" || true; }
has_written_more_than() { [ "$(count written)" -gt "$1" ]; }

step "Run the workers for $seconds seconds, with the faults of seed $seed"
echo "0 0" >"$work/counter"
: >"$work/results"
worker & worker & worker &
RANDOM=$seed end=$((SECONDS + seconds))
while [ "$SECONDS" -lt "$end" ]; do
    node=$((RANDOM % nodes + 1))
    faults=("kill $node" "stop $node" "wipe $node" "isolate $node" "isolate leader" "cut $node $((node % nodes + 1))"
        "delay $node 200ms" "clock $node +1h" "clock $all_nodes -1h")
    fault=${faults[RANDOM % ${#faults[@]}]}
    echo "$(count written) increments so far; next: cluster.sh $fault"
    cluster $fault 2>>"$work/faults.log" || failed "cannot inject the fault: $(tail -n 1 "$work/faults.log")"
    sleep 3
    { cluster heal && { cluster cont "$node" || cluster restart "$node"; }; } 2>>"$work/faults.log"
    await_all_nodes >/dev/null
done
eventually has_written_more_than "$(count written)" || failed "no lock is granted after the faults have ended"
touch "$work/stop"
wait

step "Check the counter"
read -r _ value <"$work/counter"
echo "$(count written) increments, and the counter is at $value. The fence rejected $(count fenced) stale workers."
[ "$value" = "$(count written)" ] || failed "increments were lost"
[ "$(count overtaken)" = 0 ] || failed "$(count overtaken) workers lost the lock before their lease had expired"

passed "no increment was lost, and no lease ended early"
