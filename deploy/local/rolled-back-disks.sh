#!/usr/bin/env bash
# Reverts the disks of a majority to older copies, as after restoring virtual machines from their snapshots.
#
# This scenario FAILS, and shows what a violation looks like. Leasehold's guarantees require that no disk forgets
# data that it has synced. Here a majority forgets several seconds of grants and releases.
. "$(dirname "$0")/lib/scenario.sh"
[ $# = 0 ] || bad_usage "unexpected argument '$1': use --nodes COUNT, --config FILE or --secret-file FILE"
majority=$(seq -s ' ' $((nodes / 2 + 1)))

faults() {
    step "Copy the disks of nodes $majority"
    cluster kill "$majority"
    for node in $majority; do cp -R "$LEASEHOLD_LOCAL_DIR/node-$node" "$work/copy-$node"; done
    cluster restart "$majority"
    await_all_nodes
    sleep 3

    step "Crash all nodes, and start only those with the old copies"
    cluster kill "$all_nodes"
    for node in $majority; do
        rm -r "$LEASEHOLD_LOCAL_DIR/node-$node"
        mv "$work/copy-$node" "$LEASEHOLD_LOCAL_DIR/node-$node"
    done
    cluster restart "$majority"
    eventually leasehold get any-lock >/dev/null
    sleep 3
}

check faults
