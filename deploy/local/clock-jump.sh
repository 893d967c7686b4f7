#!/usr/bin/env bash
# Steps the wall clocks of all nodes an hour forward and then two hours back, and changes the leader each time.
#
# Guarantee: leases follow log time. A jump forward expires no lease early, a jump back keeps none from expiring, and
# fencing tokens keep increasing.
. "$(dirname "$0")/lib/scenario.sh"

step "alice acquires orders for 10 minutes"
alice=$(leasehold acquire orders --owner alice --ttl 10m -o json | field token)
echo "token $alice"

step "Step all clocks an hour forward, far beyond her TTL"
cluster clock "$all_nodes" +1h
cluster restart leader
await_all_nodes
expect_status 75 leasehold acquire orders --owner bob --try || failed "bob was not denied the lock that alice holds"

step "bob acquires invoices for 5 seconds, and the clocks step two hours back"
bob=$(leasehold acquire invoices --owner bob --ttl 5s -o json | field token)
echo "token $bob"
cluster clock "$all_nodes" -2h
cluster restart leader
await_all_nodes

step "His lease expires all the same, and the next token is higher"
carol=$(leasehold acquire invoices --owner carol --wait 60s -o json | field token) || failed "bob's lease did not expire"
echo "token $carol"
[ "$alice" -lt "$bob" ] && [ "$bob" -lt "$carol" ] || failed "a token was lower than the one before it"

step "Correct the clocks"
cluster heal
leasehold check orders "$alice" || failed "alice lost her lock"

passed "no clock step ended or extended a lease, and the tokens kept increasing"
