#!/usr/bin/env bash
# A Leasehold cluster of real processes on this machine, for experiments and fault injection.
#
#   cluster.sh up [COUNT]         start COUNT nodes (default 3), or those that are not running, and wait for a leader
#   cluster.sh down               stop all nodes gracefully and keep their data
#   cluster.sh status             show the processes, the active faults and the cluster status
#   cluster.sh logs NODE          show the end of its log
#
#   cluster.sh kill NODE          kill -9 it
#   cluster.sh stop NODE          freeze it with SIGSTOP
#   cluster.sh cont NODE          resume it with SIGCONT
#   cluster.sh restart NODE       stop it gracefully if it is running, then start it
#   cluster.sh wipe NODE          kill -9 it and delete its data
#
#   cluster.sh isolate NODES      cut them off from the other nodes; clients still reach them
#   cluster.sh cut NODE NODE      cut the link between two nodes
#   cluster.sh delay NODES 200ms  delay their links to other nodes by this much in each direction
#   cluster.sh clock NODES +1h    step their wall clocks forward, or back with -1h
#   cluster.sh heal               end these four kinds of fault, which otherwise outlast restarts
#
# NODE is a node's number, or "leader". NODES is one of those, or a list such as 1,2.
# Fencing tokens follow the nodes' clocks forward, and heal does not lower them again.
#
# Environment:
#   LEASEHOLD_LOCAL_DIR    data, logs and pids (default: .leasehold-local at the top of a checkout, or else in ~)
#   LEASEHOLD_LOCAL_PORT   first port (default 7400): node i has this + 10 * (i - 1) for clients, the next for peers,
#                          the next for HTTP, and the next for Redis
#   LEASEHOLD_BIN          the binary (default: the package's, or the newer of the checkout's debug and release builds)
#   LEASEHOLD_CONFIG       a config file for every node
#   LEASEHOLD_SECRET_FILE  the secret that encrypts the cluster, made if there is no such file; nodes, clients and this
#                          script read it
set -euo pipefail

here=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")
. "$here/lib/binary.sh"
. "$here/lib/faults.sh"
dir=${LEASEHOLD_LOCAL_DIR:-$(default_dir)}
first_port=${LEASEHOLD_LOCAL_PORT:-7400}
nodes_max=9
leader_wait_s=30

say() { printf '%s\n' "$*" >&2; }
fail() { say "cluster.sh: $1"; exit "${2:-1}"; }
help() { sed -n '/^[^#]/q; 2,$s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; }
usage() { help >&2; exit 64; }

client_port() { echo $((first_port + 10 * ($1 - 1))); }
peer_port() { echo $((first_port + 10 * ($1 - 1) + 1)); }
http_port() { echo $((first_port + 10 * ($1 - 1) + 2)); }
redis_port() { echo $((first_port + 10 * ($1 - 1) + 3)); }

node_count() {
    [ -r "$dir/nodes" ] || fail "no cluster in $dir; run: cluster.sh up"
    cat "$dir/nodes"
}

# Prints the address of every node, with the port that function $1 returns. Function $2, if any, selects the nodes.
addresses() {
    local i list=""
    for ((i = 1; i <= $(node_count); i++)); do
        ! "${2:-true}" "$i" || list="$list${list:+,}127.0.0.1:$("$1" "$i")"
    done
    echo "$list"
}

endpoints() { addresses client_port; }

# Prints the variables of all clients. The Redis URL and the Dapr endpoints name only node 1.
print_variables() {
    local secret=${LEASEHOLD_SECRET_FILE:-}
    say "export LEASEHOLD_ENDPOINTS=$(endpoints)${secret:+ LEASEHOLD_SECRET_FILE=$(printf %q "$secret")}"
    say "export LEASEHOLD_HTTP=$(addresses http_port)"
    if [ -n "$secret" ]; then
        "$(binary)" secret ca <"$secret" >"$dir/ca.pem"
        say "export LEASEHOLD_TLS_CA=$(printf %q "$dir/ca.pem")"
    fi
    say "export LEASEHOLD_REDIS_URL=redis${secret:+s}://127.0.0.1:$(redis_port 1)"
    say "export LEASEHOLD_REDIS_SENTINELS=$(addresses redis_port)"
    say "export DAPR_GRPC_ENDPOINT=${secret:+https://}127.0.0.1:$(client_port 1)"
    say "export DAPR_HTTP_ENDPOINT=http${secret:+s}://127.0.0.1:$(http_port 1)"
}

peers() {
    local i list=""
    for ((i = 1; i <= $(node_count); i++)); do list="$list${list:+,}$i=127.0.0.1:$(peer_port "$i")"; done
    echo "$list"
}

command_line() {
    if [ -r "/proc/$1/cmdline" ]; then tr '\0' ' ' <"/proc/$1/cmdline"; else ps -ww -p "$1" -o args=; fi 2>/dev/null
}

# The pid of node $1 if it runs. A pid file may outlive its process, and the number may be somebody else's by now.
pid_of() {
    local pid
    [ -r "$dir/node-$1.pid" ] || return 1
    pid=$(cat "$dir/node-$1.pid")
    case $(command_line "$pid") in *"--data-dir $dir/node-$1 "*) echo "$pid" ;; *) return 1 ;; esac
}

process_state() { { ps -p "$1" -o stat= || sed 's/.*) \(.\).*/\1/' "/proc/$1/stat"; } 2>/dev/null; }

# Succeeds if process $1 has exited. pid_of cannot show that: a process lacks the node's command line while it starts,
# and loses it at its exit before it closes its ports.
has_exited() {
    case $(process_state "$1") in
        Z*l*) return 1 ;; # Only its main thread has exited.
        '' | Z*) ;;
        *) return 1 ;;
    esac
}

state_of() {
    local pid
    pid=$(pid_of "$1") || { echo down; return; }
    case $(process_state "$pid") in
        T*) echo "stopped (pid $pid)" ;;
        *) echo "running (pid $pid)" ;;
    esac
}

# Prints the number of the node that $1 names.
node_number() {
    local node=$1
    node_count >/dev/null
    case $node in
        [Ll][Ee][Aa][Dd][Ee][Rr])
            is_any_running || fail "no node is running; run: cluster.sh up"
            node=$(await_leader 10 "name a node by its number") || exit
            say "node $node is the leader"
            ;;
        '' | *[!0-9]*) fail "'$node' is not a node: use a number from 1 to $(node_count), or leader" 64 ;;
    esac
    [ "$node" -ge 1 ] && [ "$node" -le "$(node_count)" ] || fail "there is no node $node: the nodes are 1 to $(node_count)" 64
    echo $((10#$node))
}

# Prints the numbers of the nodes in the arguments, each once and separated by commas.
node_list() {
    local words word node list=""
    IFS=', ' read -ra words <<<"$*"
    for word in "${words[@]:-}"; do
        node=$(node_number "$word") || exit
        contains "$list" "$node" || list="$list${list:+,}$node"
    done
    echo "$list"
}

contains() { case ,$1, in *",$2,"*) ;; *) return 1 ;; esac; }

need_running() { pid_of "$1" || fail "node $1 is not running"; }

start_node() {
    local bin
    pid_of "$1" >/dev/null && return
    bin=$(binary)
    # Another cluster on this port would respond in place of the node.
    if (: <>"/dev/tcp/127.0.0.1/$(client_port "$1")") 2>/dev/null; then
        fail "port $(client_port "$1") is in use: stop \`leasehold dev\` or the other cluster, or set LEASEHOLD_LOCAL_PORT"
    fi
    set -- "$1" serve ${LEASEHOLD_CONFIG:+--config "$LEASEHOLD_CONFIG"} --node-id "$1" --data-dir "$dir/node-$1" \
        --listen "127.0.0.1:$(client_port "$1")" --peer-listen "127.0.0.1:$(peer_port "$1")" \
        --http-listen "127.0.0.1:$(http_port "$1")" --redis-listen "127.0.0.1:$(redis_port "$1")" \
        --peers "$(peers)" --bootstrap
    # A config file may define its own stores.
    if [ -z "${LEASEHOLD_CONFIG:-}${LEASEHOLD_DAPR_STORE:-}" ]; then
        set -- "$@" --dapr-store lockstore
        # A variable, because LEASEHOLD_BIN may be an older build, which would reject the flag.
        local -x LEASEHOLD_DAPR_APP_ID=${LEASEHOLD_DAPR_APP_ID:-default}
    fi
    # The variables that `up` prints have no token, so a secret only encrypts the cluster, unless a setting requires tokens.
    if ! grep -qs '^ *bootstrap-require-tokens' "${LEASEHOLD_CONFIG:-/dev/null}"; then
        local -x LEASEHOLD_BOOTSTRAP_REQUIRE_TOKENS=${LEASEHOLD_BOOTSTRAP_REQUIRE_TOKENS:-false}
    fi
    local node=$1
    shift
    if binary_has_faults; then
        write_fault_files "$node"
        set -- "$@" --test-links "$dir/node-$node.links" --test-clock "$dir/node-$node.clock"
    fi
    nohup "$bin" "$@" >>"$dir/node-$node.log" 2>&1 </dev/null &
    echo $! >"$dir/node-$node.pid"
}

# Ends node $1: TERM, and KILL when that takes more than ten seconds.
end_node() {
    local pid tries
    pid=$(pid_of "$1") || return 0
    kill -CONT "$pid" 2>/dev/null || true
    kill -TERM "$pid" 2>/dev/null || true
    for ((tries = 0; tries < 100; tries++)); do
        ! has_exited "$pid" || break
        sleep 0.1
    done
    kill_node "$1"
}

kill_node() {
    local pid
    if pid=$(pid_of "$1"); then
        kill -KILL "$pid" 2>/dev/null || true
        until has_exited "$pid"; do sleep 0.05; done
    fi
    rm -f "$dir/node-$1.pid"
}

# Runs `cluster status` on the nodes that reach a majority, if there are any. A leader that is cut off still reports
# itself as the leader for a while.
cluster_status() {
    local list
    list=$(addresses client_port reaches_majority)
    "$(binary)" cluster status --endpoints "${list:-$(endpoints)}" "$@"
}

# Prints the number of a leader that runs and reaches a majority, or fails.
leader() {
    local node
    node=$(cluster_status --timeout 2s -o json 2>/dev/null | sed -n 's/.*"leader"[[:space:]]*:[[:space:]]*\([0-9][0-9]*\).*/\1/p')
    [ -n "$node" ] && pid_of "$node" >/dev/null && reaches_majority "$node" && echo "$node"
}

# Like leader, but waits for up to $1 seconds, and reports why every few seconds. Then it fails with the remedy $2. The
# command $3, if any, runs before each attempt.
await_leader() {
    local start=$SECONDS next_report=$((SECONDS + 3))
    until ${3:-true}; leader; do
        [ $((SECONDS - start)) -lt "$1" ] || fail "no leader after $1 seconds; $2"
        if [ "$SECONDS" -ge "$next_report" ]; then
            say "still waiting for a leader: $(why_no_leader)"
            next_report=$((SECONDS + 5))
        fi
        sleep 0.1
    done
}

why_no_leader() {
    local i state
    for ((i = 1; i <= $(node_count); i++)); do
        state=$(state_of "$i")
        [ "${state%% *}" = running ] || printf 'node %s is %s; ' "$i" "$state"
    done
    print_faults | sed 's/$/; /' | tr -d '\n'
    cluster_status --timeout 1s 2>&1 >/dev/null | sed -n '1s/^leasehold: //p'
}

is_any_running() {
    local i
    for ((i = 1; i <= $(node_count); i++)); do ! pid_of "$i" >/dev/null || return 0; done
    return 1
}

# Reports the nodes that `kill`, `wipe` or `stop` has left out of service.
print_missing_nodes() {
    local i
    for ((i = 1; i <= $(node_count); i++)); do
        case $(state_of "$i") in
            down) say "node $i is still down; run: cluster.sh restart $i" ;;
            stopped*) say "node $i is still frozen; run: cluster.sh cont $i" ;;
        esac
    done
}

need_all_running() {
    local i
    for ((i = 1; i <= $(node_count); i++)); do
        has_exited "$(cat "$dir/node-$i.pid")" || continue
        tail -n 5 "$dir/node-$i.log" >&2
        fail "node $i exited; see $dir/node-$i.log"
    done
}

up() {
    local count=${1:-} i named remedy="see the logs in $dir"
    case $count in *[!0-9]*) usage ;; esac
    if [ -r "$dir/nodes" ]; then
        [ -z "$count" ] || [ "$count" -eq "$(node_count)" ] ||
            fail "$dir already contains a cluster of $(node_count) nodes; run down and remove it, or set LEASEHOLD_LOCAL_DIR" 64
        count=$(node_count)
    fi
    count=${count:-3}
    [ "$count" -ge 1 ] && [ "$count" -le "$nodes_max" ] || fail "the number of nodes must be between 1 and $nodes_max" 64
    binary >/dev/null
    need_binary_for_active_faults
    if [ -n "${LEASEHOLD_SECRET_FILE:-}" ] && [ ! -e "$LEASEHOLD_SECRET_FILE" ]; then
        (umask 077 && "$(binary)" secret >"$LEASEHOLD_SECRET_FILE")
    fi
    mkdir -p "$dir"
    echo "$count" >"$dir/nodes"
    for ((i = 1; i <= count; i++)); do start_node "$i"; done
    say "waiting for the nodes to elect a leader"
    [ ! -s "$dir/faults" ] || remedy="run cluster.sh heal to end the faults, or $remedy"
    named=$(await_leader "$leader_wait_s" "$remedy" need_all_running)
    say "$count nodes are running, node $named is the leader; data and logs are in $dir"
    print_missing_nodes
    print_faults >&2
    print_variables
}

down() {
    local i
    # All at once: a node that waits for the others must not hold this up.
    for ((i = 1; i <= $(node_count); i++)); do end_node "$i" & done
    wait
    say "all nodes are down; their data is in $dir"
    [ ! -s "$dir/faults" ] || say "the network and clock faults stay in effect until: cluster.sh heal"
}

status() {
    local i
    for ((i = 1; i <= $(node_count); i++)); do
        echo "node $i: $(state_of "$i"), clients 127.0.0.1:$(client_port "$i")"
    done
    print_faults
    cluster_status
}

verb=${1:-}
[ -n "$verb" ] || usage
shift
case $verb in
    kill | stop | cont | restart | wipe | logs)
        [ $# -ge 1 ] || fail "$verb needs a node, as in: cluster.sh $verb 2" 64
        node=$(node_number "$1")
        ;;
    down | status | isolate | cut | delay | clock | heal) node_count >/dev/null ;;
esac
case $verb in
    up) up "$@" ;;
    down) down ;;
    status) status ;;
    logs) tail -n 100 "$dir/node-$node.log" ;;
    kill)
        need_running "$node" >/dev/null
        kill_node "$node"
        ;;
    stop | cont)
        pid=$(need_running "$node")
        if [ "$verb" = stop ]; then kill -STOP "$pid"; else kill -CONT "$pid"; fi
        ;;
    restart)
        need_binary_for_active_faults
        end_node "$node"
        start_node "$node"
        ;;
    wipe)
        kill_node "$node"
        rm -rf "${dir:?}/node-$node"
        ;;
    isolate) isolate "$@" ;;
    cut) cut_link "$@" ;;
    delay) delay_links "$@" ;;
    clock) step_clocks "$@" ;;
    heal) heal "$@" ;;
    help | -h | --help) help ;;
    *) usage ;;
esac
