# The network and clock faults of cluster.sh, which sources this file.
#
# $dir/faults lists the active faults, one on each line:
#
#   isolate 1,2     cut 1 3     delay 2 MILLISECONDS     clock 2 SECONDS
#
# Each node follows two files that are derived from that list: node-N.links for `serve --test-links`, and node-N.clock
# for `serve --test-clock`. None of these is in a data directory, so a fault outlasts `restart` and `wipe`.

# The limit of --test-clock: ten years.
clock_offset_s_max=315360000

faults() { [ ! -e "$dir/faults" ] || cat "$dir/faults"; }

# Prints the amount of the fault of kind $1 on node $2, or 0.
fault_amount() { faults | awk -v kind="$1" -v node="$2" '$1 == kind && $2 == node { n = $3 } END { print n ? n : 0 }'; }

# Succeeds if the link between nodes $1 and $2 is cut.
is_cut() {
    local kind first second
    [ -e "$dir/faults" ] || return 1
    while read -r kind first second; do
        case $kind in
            cut) ! contains "$first $second,$second $first" "$1 $2" || return 0 ;;
            isolate) if contains "$first" "$1"; then contains "$first" "$2"; else ! contains "$first" "$2"; fi || return 0 ;;
        esac
    done <"$dir/faults"
    return 1
}

reaches_majority() {
    local peer count reached=0
    count=$(node_count)
    for ((peer = 1; peer <= count; peer++)); do is_cut "$1" "$peer" || reached=$((reached + 1)); done
    [ $((2 * reached)) -gt "$count" ]
}

# Replaces file $1 with stdin atomically, because a node may read it at any time.
replace_file() { cat >"$1.$$" && mv "$1.$$" "$1"; }

write_fault_files() {
    local peer count delay_ms
    count=$(node_count)
    for ((peer = 1; peer <= count; peer++)); do
        delay_ms=$(($(fault_amount delay "$1") + $(fault_amount delay "$peer")))
        if is_cut "$1" "$peer"; then
            echo "$(peer_port "$peer") cut"
        elif [ "$delay_ms" != 0 ] && [ "$peer" != "$1" ]; then
            echo "$(peer_port "$peer") $delay_ms"
        fi
    done | replace_file "$dir/node-$1.links"
    echo "0 $(fault_amount clock "$1")" | replace_file "$dir/node-$1.clock"
}

apply_faults() {
    local node
    for ((node = 1; node <= $(node_count); node++)); do write_fault_files "$node"; done
    [ -s "$dir/faults" ] || say "no network or clock fault is active"
    print_faults >&2
}

# Records the fault of kind $1 on $2, with the amount $3. It replaces an earlier one, and the amount 0 only removes that.
set_fault() {
    {
        faults | awk -v kind="$1" -v nodes="$2" 'index($0 " ", kind " " nodes " ") != 1'
        [ "${3:-}" = 0 ] || echo "$*"
    } | replace_file "$dir/faults"
}

print_faults() {
    local kind first second
    faults | while read -r kind first second; do
        case $kind:$first:$second in
            isolate:*,*) echo "fault: nodes $first are cut off from the others" ;;
            isolate:*) echo "fault: node $first is cut off from the others" ;;
            cut:*) echo "fault: the link between nodes $first and $second is cut" ;;
            delay:*) echo "fault: the links of node $first are delayed by $(format_ms "$second")" ;;
            clock:*:-*) echo "fault: the clock of node $first is $(format_ms $((-1000 * second))) behind" ;;
            clock:*) echo "fault: the clock of node $first is $(format_ms $((1000 * second))) ahead" ;;
        esac
    done
}

units="d=86400000 h=3600000 m=60000 s=1000 ms=1"

format_ms() {
    local unit
    for unit in $units; do
        [ $(($1 % ${unit#*=})) != 0 ] || { echo "$(($1 / ${unit#*=}))${unit%=*}"; return; }
    done
}

# Prints the milliseconds in a duration such as 200ms, 1.5s or 1h30m.
parse_ms() {
    local rest unit total=0 part='^([0-9]{1,9})(\.([0-9]{1,3}))?(ms|s|m|h|d)(.*)$'
    rest=$(printf %s "$1" | tr -d ' ' | tr '[:upper:]' '[:lower:]')
    [ "$rest" != 0 ] || rest=0s
    while [[ $rest =~ $part ]]; do
        local fraction=${BASH_REMATCH[3]}000
        for unit in $units; do
            [ "${unit%=*}" != "${BASH_REMATCH[4]}" ] ||
                total=$((total + 10#${BASH_REMATCH[1]} * ${unit#*=} + 10#${fraction:0:3} * ${unit#*=} / 1000))
        done
        rest=${BASH_REMATCH[5]}
        [ -n "$rest" ] || { echo "$total"; return; }
    done
    fail "'$1' is not a duration: use a number and one of the units ms, s, m, h and d, as in 200ms" 64
}

binary_has_faults() { "$(binary)" serve --test-links none --help >/dev/null 2>&1; }

need_binary_with_faults() {
    binary_has_faults || fail "$(binary) is too old for network and clock faults: $1"
}

# A node of an older binary would silently ignore the faults.
need_binary_for_active_faults() {
    [ ! -s "$dir/faults" ] || need_binary_with_faults "run cluster.sh heal first, or use a current build"
}

need_nodes_with_faults() {
    local node pid
    need_binary_with_faults "run cargo build, or set LEASEHOLD_BIN to a current build"
    for ((node = 1; node <= $(node_count); node++)); do
        pid=$(pid_of "$node") || continue
        case $(command_line "$pid") in
            *" --test-links "*) ;;
            *) fail "node $node was started by an older version, and would ignore the fault; run: cluster.sh restart $node" ;;
        esac
    done
}

isolate() {
    local nodes
    [ $# -ge 1 ] || fail "isolate needs a node or a list, as in: cluster.sh isolate leader" 64
    need_nodes_with_faults
    nodes=$(node_list "$@")
    [ "$(wc -w <<<"${nodes//,/ }")" -lt "$(node_count)" ] ||
        fail "isolate $nodes names every node, so it would cut no link: isolate them one at a time" 64
    set_fault isolate "$nodes"
    apply_faults
}

cut_link() {
    local nodes
    [ $# -eq 0 ] || nodes=$(node_list "$@")
    [[ ${nodes:-} = ?,? ]] || fail "cut needs two different nodes, as in: cluster.sh cut 1 2" 64
    need_nodes_with_faults
    [ "${nodes%,*}" -lt "${nodes#*,}" ] || nodes=${nodes#*,},${nodes%,*}
    set_fault cut "${nodes/,/ }"
    apply_faults
}

delay_links() {
    local nodes node delay_ms
    [ $# -ge 2 ] || fail "delay needs a node and a duration, as in: cluster.sh delay 2 200ms" 64
    delay_ms=$(parse_ms "${*:2}")
    need_nodes_with_faults
    nodes=$(node_list "$1")
    for node in ${nodes//,/ }; do set_fault delay "$node" "$delay_ms"; done
    apply_faults
}

# Steps add up, as they do on a real clock.
step_clocks() {
    local nodes node step=${*:2} step_ms offset_s
    [ $# -ge 2 ] || fail "clock needs a node and a step, as in: cluster.sh clock 2 +1h" 64
    step_ms=$(parse_ms "${step#[+-]}")
    [ $((step_ms % 1000)) = 0 ] || fail "cannot step a clock by $step: use whole seconds" 64
    [ "${step:0:1}" != - ] || step_ms=$((-step_ms))
    need_nodes_with_faults
    nodes=$(node_list "$1")
    for node in ${nodes//,/ }; do
        offset_s=$(($(fault_amount clock "$node") + step_ms / 1000))
        [ "${offset_s#-}" -le "$clock_offset_s_max" ] ||
            fail "the clock of node $node would be wrong by more than $(format_ms $((1000 * clock_offset_s_max))): use a smaller step" 64
    done
    for node in ${nodes//,/ }; do set_fault clock "$node" $(($(fault_amount clock "$node") + step_ms / 1000)); done
    apply_faults
}

heal() {
    local had_clock_fault
    [ $# -eq 0 ] || fail "heal ends all network and clock faults, and takes no node" 64
    had_clock_fault=$(faults | grep '^clock [0-9]* [0-9]' || true)
    rm -f "$dir/faults"
    apply_faults
    [ -z "$had_clock_fault" ] || say "fencing tokens that a clock has raised stay that high"
    print_missing_nodes
}
