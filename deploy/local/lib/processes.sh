# Finds and ends the processes of a scenario, for scenario.sh and watchdog.sh.

# is_running PID... succeeds if one of these processes has not exited. Unlike `kill -0`, it does not count a zombie.
is_running() {
    local pid stat
    for pid; do
        kill -0 "$pid" 2>/dev/null || continue
        { read -r stat <"/proc/$pid/stat" || stat=$(ps -o stat= -p "$pid") || true; } 2>/dev/null
        [[ ${stat##*) } = Z* ]] || return 0
    done
    return 1
}

# with_descendants PID... prints these processes and those that they have started, parents first.
with_descendants() {
    local pid
    for pid; do
        echo "$pid"
        with_descendants $(pgrep -P "$pid" 2>/dev/null)
    done
}

# await_exit PID... waits for up to three seconds, and fails if one of these processes is still running.
await_exit() {
    local attempt
    for attempt in {1..30}; do
        is_running "$@" || return 0
        sleep 0.1
    done
    return 1
}

# Ends the jobs of this shell, and the processes that they have started. SIGKILL follows SIGTERM after three seconds.
end_jobs() {
    local pids
    pids=$(with_descendants $(jobs -p))
    # A node is the child of the verb that is starting it, and a signal from here would count as a crash.
    pids=$(grep -vxF "$(echo none; cat "$LEASEHOLD_LOCAL_DIR"/node-*.pid 2>/dev/null)" <<<"$pids") || true
    [ -n "$pids" ] || return 0
    kill $pids 2>/dev/null || true
    await_exit $pids || kill -KILL $pids 2>/dev/null || true
}
