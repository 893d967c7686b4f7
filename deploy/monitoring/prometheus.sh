#!/usr/bin/env bash
# Runs Prometheus for a local cluster (deploy/local/cluster.sh), with the alert rules in this directory.
#
#   prometheus.sh up       start it, and wait up to a minute until it has scraped all nodes
#   prometheus.sh down     stop it, and keep its data
#   prometheus.sh alerts   list pending and firing alerts
#   prometheus.sh query Q  the result of a query, as JSON
#
# Environment:
#   LEASEHOLD_LOCAL_DIR, LEASEHOLD_LOCAL_PORT   as for cluster.sh
#   LEASEHOLD_PROMETHEUS_DIR    data, configuration and log (default: prometheus in the cluster's directory)
#   LEASEHOLD_PROMETHEUS_PORT   its port on 127.0.0.1 (default: 90 above the first port of the cluster)
#   LEASEHOLD_SCRAPE_INTERVAL   how often it scrapes the nodes (default: 5s)
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../local/lib/binary.sh"
cluster=${LEASEHOLD_LOCAL_DIR:-$(default_dir)}
first_port=$(cat "$cluster/port" 2>/dev/null || echo "${LEASEHOLD_LOCAL_PORT:-7400}")
dir=${LEASEHOLD_PROMETHEUS_DIR:-$cluster/prometheus}
port=${LEASEHOLD_PROMETHEUS_PORT:-$((first_port + 90))}
interval=${LEASEHOLD_SCRAPE_INTERVAL:-5s}
address=127.0.0.1:$port

say() { printf '%s\n' "$*" >&2; }
fail() { say "prometheus.sh: $1"; exit "${2:-1}"; }
usage() { sed -n '2,7s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2; exit 64; }

need() {
    command -v "$1" >/dev/null 2>&1 && return
    say "============================================================"
    say "MISSING: $1 is not installed, so the cluster is not monitored."
    say "Debian and Ubuntu: apt-get install $2"
    say "============================================================"
    exit 69
}

# The pid of this Prometheus if it runs. The number in the file may be another process's by now.
pid_of() {
    local pid
    [ -r "$dir/pid" ] || return 1
    pid=$(cat "$dir/pid")
    case $(tr '\0' ' ' <"/proc/$pid/cmdline" 2>/dev/null) in
        *"--storage.tsdb.path=$dir/data "*) echo "$pid" ;;
        *) return 1 ;;
    esac
}

configure() {
    local i nodes
    [ -r "$cluster/nodes" ] || fail "no cluster in $cluster; run: deploy/local/cluster.sh up"
    nodes=$(cat "$cluster/nodes")
    {
        printf 'global: {scrape_interval: %s, evaluation_interval: %s}\n' "$interval" "$interval"
        printf 'rule_files: ["%s/alerts.yaml"]\n' "$here"
        printf 'scrape_configs:\n  - job_name: leasehold\n    static_configs:\n'
        printf '      - labels: {cluster: local}\n        targets:\n'
        for ((i = 0; i < nodes; i++)); do printf '          - 127.0.0.1:%s\n' $((first_port + 10 * i + 2)); done
    } >"$dir/prometheus.yaml"
}

query() { curl -fsS --get "http://$address/api/v1/query" --data-urlencode "query=$1"; }

up() {
    local tries wanted
    need prometheus prometheus
    need curl curl
    mkdir -p "$dir"
    configure
    if ! pid_of >/dev/null; then
        nohup prometheus --config.file="$dir/prometheus.yaml" --storage.tsdb.path="$dir/data" \
            --web.listen-address="$address" --storage.tsdb.retention.time=7d >>"$dir/prometheus.log" 2>&1 </dev/null &
        echo $! >"$dir/pid"
    fi
    wanted=$(cat "$cluster/nodes")
    for ((tries = 0; tries < 300; tries++)); do
        # pid_of would fail until the child has executed Prometheus.
        kill -0 "$(cat "$dir/pid")" 2>/dev/null || { tail -n 5 "$dir/prometheus.log" >&2; fail "Prometheus exited; its log is $dir/prometheus.log"; }
        case $(query 'sum(up{job="leasehold"})' 2>/dev/null) in
            *"\"$wanted\"]"*) say "Prometheus monitors $wanted nodes: http://$address/alerts"; return ;;
        esac
        sleep 0.2
    done
    say "Prometheus monitors $wanted nodes, but some do not respond: http://$address/targets"
}

down() {
    local pid
    pid=$(pid_of) || { say "Prometheus is not running"; return; }
    kill -TERM "$pid"
    while pid_of >/dev/null; do sleep 0.1; done
    rm -f "$dir/pid"
    say "Prometheus has stopped; its data is in $dir"
}

verb=${1:-}
[ -n "$verb" ] || usage
shift
case $verb in
    up) up ;;
    down) down ;;
    alerts) curl -fsS "http://$address/api/v1/alerts" ;;
    query) query "${1:?a query}" ;;
    *) usage ;;
esac
