# What the scenarios share. Sourcing this starts a cluster, which is stopped and deleted however the scenario ends. It
# has a directory and ports of its own, so a cluster from `cluster.sh up` can keep running.
#
# It removes these options from the start of the scenario's arguments. They may also follow the name of this file:
#
#   --nodes COUNT        the number of nodes (default: 3), which it sets as $nodes, and as $all_nodes: "1 2 3"
#   --config FILE        a config file for every node
#   --secret-file FILE   the secret that encrypts the cluster, made if there is no such file
set -euo pipefail

local_dir=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
. "$local_dir/lib/binary.sh"
. "$local_dir/lib/processes.sh"
LEASEHOLD_BIN=$(binary)
# Variables for another cluster must not reach this one.
for name in $(compgen -e | grep '^LEASEHOLD_' | grep -vxE 'LEASEHOLD_(BIN|LOCAL_PORT|LOG)'); do unset "$name"; done

bad_usage() { echo "${0##*/}: $1" >&2; exit 64; }
[[ $* != *$'\r' ]] || bad_usage "this script has Windows line ends: convert it with dos2unix"
nodes=3
while [[ ${1:-} = --* ]]; do
    [[ $1 != *=* ]] || set -- "${1%%=*}" "${1#*=}" "${@:2}"
    case $1 in
        --nodes) nodes=${2:-} ;;
        --config) export LEASEHOLD_CONFIG=${2:-} ;;
        --secret-file) export LEASEHOLD_SECRET_FILE=${2:-} ;;
        *) bad_usage "unknown option $1: use --nodes COUNT, --config FILE or --secret-file FILE" ;;
    esac
    [ -n "${2:-}" ] || bad_usage "$1 needs a value"
    shift 2
done
[[ $nodes = [1-9] ]] || bad_usage "--nodes must be a number from 1 to 9"
all_nodes=$(seq -s ' ' "$nodes")

work=$(mktemp -d "${TMPDIR:-/tmp}/leasehold-scenario.XXXXXX")
export LEASEHOLD_BIN LEASEHOLD_LOCAL_DIR=$work/cluster LEASEHOLD_LOCAL_PORT=${LEASEHOLD_LOCAL_PORT:-7500}

# watchdog.sh explains this descriptor. A scenario that another one has started already has that one's.
running_fd=99
while [ -e "/dev/fd/$running_fd" ]; do running_fd=$((running_fd + 1)); done
eval "exec $running_fd>\"\$work/running\""
# Bash 3.2 has no BASHPID. The subshell keeps the watchdog out of this shell's jobs, for which `wait` would wait.
scenario_pid=$(exec sh -c 'echo $PPID')
(set -m; bash "$local_dir/lib/watchdog.sh" "$scenario_pid" "$running_fd" <"$work/running" >/dev/null 2>&1 &)

step() { printf '\n== %s\n' "$*"; }
passed() { printf '\nPASSED: %s\n' "$*"; }
# `cluster.sh check` takes the message for its verdict from that file.
failed() { printf '\nFAILED: %s\n' "$*" >&2; echo "$*" | tee "$work/failed" >"$LEASEHOLD_LOCAL_DIR/failed"; exit 1; }

cluster() { "$local_dir/cluster.sh" "$@"; }
address() { echo "127.0.0.1:$((LEASEHOLD_LOCAL_PORT + 10 * ($1 - 1)))"; }

# Runs the command line on any node.
leasehold() { "$LEASEHOLD_BIN" "$@"; }

# on NODE ARGS... runs the command line on that node alone.
on() { leasehold "${@:2}" --endpoints "$(address "$1")" --discover false; }

# field NAME prints that number from the JSON on stdin.
field() { sed -n "s/.*\"$1\":\"\{0,1\}\([0-9][0-9]*\).*/\1/p"; }

# eventually COMMAND... repeats a command until it succeeds, for up to a minute.
eventually() {
    local deadline=$((SECONDS + 60))
    until "$@" >"$work/attempt" 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || { cat "$work/attempt" >&2; return 1; }
        sleep 0.2
    done
    cat "$work/attempt"
}

# expect_status CODE COMMAND... succeeds if the command exits with that code. `leasehold --help` lists the codes.
expect_status() {
    local status=0
    "${@:2}" || status=$?
    [ "$status" = "$1" ]
}

# Waits until every node is a voter and has caught up. Unlike `cluster health`, this also passes on a busy machine.
await_all_nodes() {
    local node
    for node in $all_nodes; do eventually on "$node" get any-lock >/dev/null || failed "node $node does not serve"; done
    echo "all $nodes nodes serve"
}

# check COMMAND... runs a command or a function of the scenario under `cluster.sh check`, and exits unless that passes.
# A function runs in a new shell, which gets a copy of the scenario's functions and variables.
check() {
    local status=0
    {
        declare -p $(compgen -v | grep -vxF "$(bash -c 'compgen -v')" | grep -vE '^(BASH|FUNCNAME$|PIPESTATUS$|status$)')
        declare -f
        echo 'set -euo pipefail; trap end_jobs EXIT; "$@"'
    } >"$work/check.sh"
    cluster check -- bash "$work/check.sh" "$@" || status=$?
    [ "$status" != 1 ] || touch "$work/failed"
    [ "$status" = 0 ] || exit "$status"
}

# Only a broken guarantee exits with 1. Any other error, such as a port that is in use, exits with 2.
clean_up() {
    local status=$?
    trap '' INT TERM
    end_jobs
    cluster down 2>/dev/null || true
    rm -f "$work/running"
    [ ! -e "$work/failed" ] || { echo "The data and logs are in $work" >&2; exit 1; }
    rm -rf "$work"
    [ "$status" = 0 ] || [ "$status" = 2 ] || [ "$status" = 64 ] || [ "$status" -gt 128 ] || { echo "The scenario could not be run to its end." >&2; exit 2; }
}
# SIGTERM runs this at once. With a trap of its own, it would wait for the current command, which may be a long `check`.
trap clean_up EXIT
# Ctrl-C also reaches `check`, which then prints its verdict.
trap 'exit 130' INT

step "Start $nodes nodes"
cluster up "$nodes" 2>&1 | tee "$work/up" | grep -v '^export '
eval "$(grep '^export ' "$work/up")"
# The directory remembers it, with an absolute path.
unset LEASEHOLD_CONFIG
await_all_nodes
