#!/usr/bin/env bash
# A Leasehold cluster of real processes on this machine, for experiments and fault injection.
#
#   cluster.sh up [N]      start N nodes (default 3), or those that are not running, and wait for a leader
#   cluster.sh down        stop all nodes gracefully and keep their data
#   cluster.sh status      show the processes and the cluster status
#   cluster.sh kill N      kill -9 node N
#   cluster.sh stop N      freeze node N with SIGSTOP
#   cluster.sh cont N      resume node N with SIGCONT
#   cluster.sh restart N   stop node N gracefully if it is running, then start it
#   cluster.sh wipe N      kill -9 node N and delete its data
#   cluster.sh logs N      show the end of node N's log
#
# N is a node's number, or "leader".
#
# Environment:
#   LEASEHOLD_LOCAL_DIR    data, logs and pids (default: .leasehold-local at the top of the repository)
#   LEASEHOLD_LOCAL_PORT   first port (default 7400): node i has this + 10 * (i - 1) for clients, the next for peers,
#                          the next for HTTP, and the next for Redis
#   LEASEHOLD_BIN          the binary (default: the release build, built if missing)
#   LEASEHOLD_CONFIG       a config file for every node
#   LEASEHOLD_SECRET_FILE  the secret that encrypts the cluster, made if there is no such file; nodes, clients and this
#                          script read it
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../.." && pwd)
dir=${LEASEHOLD_LOCAL_DIR:-$root/.leasehold-local}
first_port=${LEASEHOLD_LOCAL_PORT:-7400}
nodes_max=9

say() { printf '%s\n' "$*" >&2; }
fail() { say "cluster.sh: $1"; exit "${2:-1}"; }
usage() { sed -n '2,14s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2; exit 64; }

client_port() { echo $((first_port + 10 * ($1 - 1))); }
peer_port() { echo $((first_port + 10 * ($1 - 1) + 1)); }
http_port() { echo $((first_port + 10 * ($1 - 1) + 2)); }
redis_port() { echo $((first_port + 10 * ($1 - 1) + 3)); }

node_count() {
    [ -r "$dir/nodes" ] || fail "no cluster in $dir; run: cluster.sh up"
    cat "$dir/nodes"
}

# Prints the address of every node, with the port that function $1 returns.
addresses() {
    local i list=""
    for ((i = 1; i <= $(node_count); i++)); do list="$list${list:+,}127.0.0.1:$("$1" "$i")"; done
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

binary() {
    if [ -n "${LEASEHOLD_BIN:-}" ]; then
        [ -x "$LEASEHOLD_BIN" ] || fail "LEASEHOLD_BIN=$LEASEHOLD_BIN is not executable"
        echo "$LEASEHOLD_BIN"
        return
    fi
    local built=${CARGO_TARGET_DIR:-$root/target}/release/leasehold
    if [ ! -x "$built" ]; then
        say "building $built"
        (cd "$root" && cargo build --release -p leasehold --bin leasehold) >&2
    fi
    echo "$built"
}

# The pid of node $1 if it runs. A pid file may outlive its process, and the number may be somebody else's by now.
pid_of() {
    local pid args
    [ -r "$dir/node-$1.pid" ] || return 1
    pid=$(cat "$dir/node-$1.pid")
    if [ -r "/proc/$pid/cmdline" ]; then
        args=$(tr '\0' ' ' <"/proc/$pid/cmdline")
    else
        args=$(ps -p "$pid" -o args= 2>/dev/null) || return 1
    fi
    case $args in *"--data-dir $dir/node-$1 "*) echo "$pid" ;; *) return 1 ;; esac
}

state_of() {
    local pid
    pid=$(pid_of "$1") || { echo down; return; }
    case $(ps -p "$pid" -o stat= 2>/dev/null || sed 's/.*) //' "/proc/$pid/stat") in
        T*) echo "stopped (pid $pid)" ;;
        *) echo "running (pid $pid)" ;;
    esac
}

need_node() {
    case ${1:-} in '' | *[!0-9]*) usage ;; esac
    [ "$1" -ge 1 ] && [ "$1" -le "$(node_count)" ] || fail "there is no node $1: the nodes are 1 to $(node_count)" 64
}

need_running() { pid_of "$1" || fail "node $1 is not running"; }

start_node() {
    local bin
    pid_of "$1" >/dev/null && return
    bin=$(binary)
    set -- "$1" serve ${LEASEHOLD_CONFIG:+--config "$LEASEHOLD_CONFIG"} --node-id "$1" --data-dir "$dir/node-$1" \
        --listen "127.0.0.1:$(client_port "$1")" --peer-listen "127.0.0.1:$(peer_port "$1")" \
        --http-listen "127.0.0.1:$(http_port "$1")" --redis-listen "127.0.0.1:$(redis_port "$1")" \
        --peers "$(peers)" --bootstrap
    # A config file may define its own stores.
    [ -n "${LEASEHOLD_CONFIG:-}${LEASEHOLD_DAPR_STORE:-}" ] || set -- "$@" --dapr-store lockstore
    local node=$1
    shift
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
        pid_of "$1" >/dev/null || break
        sleep 0.1
    done
    kill_node "$1"
}

kill_node() {
    local pid
    if pid=$(pid_of "$1"); then
        kill -KILL "$pid" 2>/dev/null || true
        while pid_of "$1" >/dev/null; do sleep 0.05; done
    fi
    rm -f "$dir/node-$1.pid"
}

leader() {
    "$(binary)" cluster status --endpoints "$(endpoints)" -o json 2>/dev/null |
        sed -n 's/.*"leader"[[:space:]]*:[[:space:]]*\([0-9][0-9]*\).*/\1/p' | head -n 1
}

up() {
    local count=${1:-} i tries named
    case $count in *[!0-9]*) usage ;; esac
    if [ -r "$dir/nodes" ]; then
        [ -z "$count" ] || [ "$count" -eq "$(node_count)" ] ||
            fail "$dir already contains a cluster of $(node_count) nodes; run down and remove it, or set LEASEHOLD_LOCAL_DIR" 64
        count=$(node_count)
    fi
    count=${count:-3}
    [ "$count" -ge 1 ] && [ "$count" -le "$nodes_max" ] || fail "the number of nodes must be between 1 and $nodes_max" 64
    binary >/dev/null
    if [ -n "${LEASEHOLD_SECRET_FILE:-}" ] && [ ! -e "$LEASEHOLD_SECRET_FILE" ]; then
        (umask 077 && "$(binary)" secret >"$LEASEHOLD_SECRET_FILE")
    fi
    mkdir -p "$dir"
    echo "$count" >"$dir/nodes"
    for ((i = 1; i <= count; i++)); do start_node "$i"; done
    for ((tries = 0; tries < 300; tries++)); do
        for ((i = 1; i <= count; i++)); do
            pid_of "$i" >/dev/null || { tail -n 5 "$dir/node-$i.log" >&2; fail "node $i exited; see $dir/node-$i.log"; }
        done
        named=$(leader) || true
        if [ -n "$named" ]; then
            say "$count nodes are running, node $named is the leader; data and logs are in $dir"
            print_variables
            return
        fi
        sleep 0.1
    done
    fail "no leader after 30 seconds; see the logs in $dir"
}

down() {
    local i
    # All at once: a node that waits for the others must not hold this up.
    for ((i = 1; i <= $(node_count); i++)); do end_node "$i" & done
    wait
    say "all nodes are down; their data is in $dir"
}

status() {
    local i
    for ((i = 1; i <= $(node_count); i++)); do
        echo "node $i: $(state_of "$i"), clients 127.0.0.1:$(client_port "$i")"
    done
    "$(binary)" cluster status --endpoints "$(endpoints)"
}

verb=${1:-}
[ -n "$verb" ] || usage
shift
if [ "${1:-}" = leader ] && [ "$verb" != up ]; then
    node_count >/dev/null
    named=$(leader) || true
    [ -n "$named" ] || fail "the cluster has no leader: name a node by its number"
    say "node $named is the leader"
    set -- "$named"
fi
case $verb in
    up) up "$@" ;;
    down) down ;;
    status) status ;;
    kill)
        need_node "${1:-}"
        pid=$(need_running "$1")
        kill_node "$1"
        ;;
    stop | cont)
        need_node "${1:-}"
        pid=$(need_running "$1")
        if [ "$verb" = stop ]; then kill -STOP "$pid"; else kill -CONT "$pid"; fi
        ;;
    restart)
        need_node "${1:-}"
        end_node "$1"
        start_node "$1"
        ;;
    wipe)
        need_node "${1:-}"
        kill_node "$1"
        rm -rf "${dir:?}/node-$1"
        ;;
    logs)
        need_node "${1:-}"
        tail -n 100 "$dir/node-$1.log"
        ;;
    *) usage ;;
esac
