#!/usr/bin/env bash
# Deletes the data of each node in turn, and lets it rejoin. In the end, no disk that stored the lock is left.
#
# Guarantee: a lock survives the loss of any one disk, and fencing tokens keep increasing.
. "$(dirname "$0")/lib/scenario.sh"

step "alice acquires orders"
alice=$(leasehold acquire orders --owner alice --ttl 10m -o json | field token)
echo "token $alice"

for node in $all_nodes; do
    step "Node $node loses its disk, and the others keep the lock"
    cluster wipe "$node"
    expect_status 75 leasehold acquire orders --owner bob --try --timeout 60s ||
        failed "bob was not denied the lock that alice holds"

    step "Node $node starts with an empty directory, and copies the state from the others"
    cluster restart "$node"
    # Two lost disks at once can be a lost majority, so wait until this node votes again.
    await_all_nodes
    on "$node" check orders "$alice" || failed "node $node does not report alice's lock"
done

step "alice releases the lock, and bob gets a higher token"
leasehold release orders "$alice" || failed "alice lost her lock"
bob=$(leasehold acquire orders --owner bob --try -o json | field token) || failed "the released lock was not granted"
echo "token $bob"
[ "$bob" -gt "$alice" ] || failed "bob's token is not higher than alice's"

passed "the lock outlived all $nodes disks"
