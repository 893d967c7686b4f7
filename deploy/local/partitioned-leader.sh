#!/usr/bin/env bash
# Cuts the leader off from the other nodes, and requests locks on both sides.
#
# Guarantee: a lock never has two holders. The old leader grants nothing, the majority grants free locks, and a lock
# from before the partition stays with its holder.
. "$(dirname "$0")/lib/scenario.sh"

current_leader() { leasehold cluster status -o json | field leader | grep .; }

step "alice acquires orders"
alice=$(leasehold acquire orders --owner alice --ttl 10m -o json | field token)
echo "token $alice"

step "Isolate the leader"
old=$(eventually current_leader)
other=$((old % nodes + 1))
cluster isolate "$old"

step "Node $old has no majority, so it cannot grant even a free lock"
expect_status 69 on "$old" acquire invoices --owner bob --try --timeout 3s ||
    failed "the isolated node did not report that it is unavailable"

step "The others elect a leader, which grants a free lock, but not alice's"
eventually on "$other" get orders || failed "the majority does not serve"
carol=$(on "$other" acquire invoices --owner carol --ttl 10m --try -o json | field token) ||
    failed "the majority did not grant a free lock"
echo "carol holds invoices with token $carol"
expect_status 75 on "$other" acquire orders --owner bob --try || failed "bob was not denied the lock that alice holds"

step "Heal the partition: node $old catches up, and reports the same holders"
cluster heal
await_all_nodes
on "$old" check orders "$alice" || failed "alice lost her lock"
on "$old" check invoices "$carol" || failed "carol lost her lock"
[ "$carol" -gt "$alice" ] || failed "the new leader issued a lower token"

passed "only the majority granted locks, and no lock had two holders"
