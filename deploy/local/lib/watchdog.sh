# Waits for the end of a scenario, and removes whatever it has left: its processes, its nodes and its directory.
#
#   bash watchdog.sh PID DESCRIPTOR <"$work/running"
#
# A scenario normally cleans up by itself, but cannot after SIGKILL, or if it has replaced the EXIT trap. scenario.sh
# therefore starts this script in a process group of its own, where it survives a signal to the scenario's group.
#
# Once the scenario is dead, its processes have another parent, and their group may be that of its caller. They are
# recognized by the file `running`, which the scenario has open as DESCRIPTOR, and which they all inherit. The scenario
# deletes that file as the last step of its own cleanup.
trap '' HUP INT TERM
scenario=$1 descriptor=$2 work=${LEASEHOLD_LOCAL_DIR%/*} lib=$(dirname "$0")
. "$lib/processes.sh"

# Like a node, this process keeps none of the caller's descriptors. Bash reads this script from 255.
for path in /dev/fd/*; do
    case ${path##*/} in [012] | 255) ;; *) eval "exec ${path##*/}>&-" ;; esac
done

remaining_processes() {
    local path
    [ -d /proc/self ] || { lsof -t -a -d "$descriptor" "$work/running"; return; }
    for path in /proc/[0-9]*/fd/"$descriptor"; do
        [ ! "$path" -ef /proc/self/fd/0 ] || { path=${path#/proc/}; echo "${path%%/*}"; }
    done
}

while is_running "$scenario"; do sleep 0.2; done

# After an orderly end, a process such as the one in `exec > >(tee log)` may still have output to write.
[ -e "$work/running" ] || await_exit $(remaining_processes)

# The processes come before the nodes, because `cluster.sh check` starts nodes that are down. A process may fork before
# its signal arrives, so this is repeated.
for attempt in {1..10}; do
    pids=$(with_descendants $(remaining_processes))
    [ -n "$pids" ] || break
    kill -KILL $pids
    await_exit $pids
done

[ -e "$work/running" ] || exit 0
if [ -e "$work/failed" ]; then
    bash "$lib/../cluster.sh" down
else
    # Unlike `down`, this does not wait for a node whose disk hangs.
    bash "$lib/../cluster.sh" wipe $(seq "$(cat "$LEASEHOLD_LOCAL_DIR/nodes")")
    rm -rf "$work"
fi
