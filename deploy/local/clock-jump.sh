#!/usr/bin/env bash
# Steps the wall clocks of all nodes an hour forward and then two hours back, and changes the leader each time.
#
# Guarantee: leases follow log time. A jump forward expires no lease early, a jump back keeps none from expiring, and
# fencing tokens keep increasing.
. "$(dirname "$0")/lib/scenario.sh"
[ $# = 0 ] || bad_usage "unexpected argument '$1': use --nodes COUNT, --config FILE or --secret-file FILE"

faults() {
    step "Step all clocks an hour forward, far beyond every TTL"
    cluster clock "$all_nodes" +1h
    cluster restart leader
    await_all_nodes
    sleep 2

    step "bob acquires invoices for 5 seconds, and the clocks step two hours back"
    leasehold acquire invoices --owner bob --ttl 5s
    cluster clock "$all_nodes" -2h
    cluster restart leader

    step "His lease expires all the same"
    leasehold acquire invoices --owner carol --wait 60s || failed "bob's lease did not expire"
}

check faults
