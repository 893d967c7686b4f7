#!/usr/bin/env bash
# Cuts the leader off from the other nodes, while clients use both sides.
#
# Guarantee: only the majority grants locks, and a lock from before the partition stays with its holder.
. "$(dirname "$0")/lib/scenario.sh"
[ $# = 0 ] || bad_usage "unexpected argument '$1': use --nodes COUNT, --config FILE or --secret-file FILE"

current_leader() { leasehold cluster status -o json | field leader | grep .; }

faults() {
    step "Isolate the leader"
    old=$(eventually current_leader)
    cluster isolate "$old"

    step "The others elect a leader, which grants a free lock"
    eventually on $((old % nodes + 1)) acquire orders --ttl 1s --try || failed "the majority does not serve"

    step "Node $old has no majority, so it cannot"
    expect_status 69 on "$old" acquire invoices --try --timeout 3s ||
        failed "the isolated node did not report that it is unavailable"

    step "Heal the partition: node $old catches up"
    cluster heal
    sleep 3
}

check faults
