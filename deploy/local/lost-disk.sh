#!/usr/bin/env bash
# Deletes the data of each node in turn, and lets it rejoin. In the end, none of the first disks is left.
#
# Guarantee: a lock survives the loss of any one disk, and fencing tokens keep increasing.
. "$(dirname "$0")/lib/scenario.sh"
[ $# = 0 ] || bad_usage "unexpected argument '$1': use --nodes COUNT, --config FILE or --secret-file FILE"

faults() {
    for node in $all_nodes; do
        step "Node $node loses its disk, starts with an empty one, and copies the state from the others"
        cluster wipe "$node"
        sleep 1
        cluster restart "$node"
        # Two lost disks at once can be a lost majority, so wait until this node votes again.
        await_all_nodes
        sleep 1
    done
}

check faults
