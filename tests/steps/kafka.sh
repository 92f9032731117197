# shellcheck shell=bash
# Comparisons with Apache Kafka 4.4.0.

step differential       ci        150 alone  java 'every difference in the responses is a listed one'
step differential_three rotating  180 alone  java 'the same with three nodes of each'
step differential_restarts rotating 40 alone python,java 'removed keys and old producers are treated as in Kafka'
step decisions          rotating  120 alone  java 'logins and ACLs are decided as Kafka decides them'
step rights             ci         40 alone  java 'each request type needs the ACLs that it needs in Kafka'
step rights_whole       long      600 alone  java 'the same in every version and form, and with more users'
step commands           rotating  240 alone  python,java,go 'tools print the same, and Kafka passes our tests'
step failover           long     5400 last   root,python,java,go,release 'the unavailability after each fault is measured'
step beside_moves       long     1800 last   python,java,release 'moves and balancing are measured'
step beside             rotating  120 shared python,java,release 'transactions, compaction and groups can be measured'
step feature_times      rotating  180 shared python,java 'commits, commands, the HTTP API and a start can be measured'

step_differential() { compare_responses 1; }

step_differential_three() { compare_responses 3; }

step_differential_restarts() {
    local jars
    jars=$("$TARGET/tests/loadgen" kafka fetch) &&
        PATH=$CACHE/venv/bin:$PATH operate differential_restarts "$jars"
}

compare_responses() { # the number of nodes of each
    "$TARGET/tests/differential" --nodes "$1" --thalweg "$TARGET/tests/thalweg" \
        --loadgen "$TARGET/tests/loadgen" --folder "$SCRATCH/differential" && return
    log_ends "$SCRATCH"/differential/*.log
    return 1
}

step_decisions() { compare_decisions decisions; }

step_rights() { compare_decisions rights --table newest; }

step_rights_whole() { compare_decisions rights-whole --table whole; }

compare_decisions() { # the folder, and more flags
    "$TARGET/tests/differential" --security --thalweg "$TARGET/tests/thalweg" \
        --loadgen "$TARGET/tests/loadgen" --folder "$SCRATCH/$1" "${@:2}" && return
    log_ends "$SCRATCH/$1"/*/*.log
    return 1
}

# Members need not wait for others, are told of changes soon, and one that is gone is missed soon.
QUICK_GROUPS='group.initial.rebalance.delay.ms=0
    group.consumer.min.heartbeat.interval.ms=500 group.consumer.heartbeat.interval.ms=500
    group.consumer.min.session.timeout.ms=10000 group.consumer.session.timeout.ms=10000
    group.share.min.heartbeat.interval.ms=500 group.share.heartbeat.interval.ms=500'

# Kafka's jars come by Maven, once, into the cache.
step_commands() {
    local kafka=$SCRATCH/kafka address pid status tries=0 setting settings=() overrides=
    for setting in $QUICK_GROUPS; do
        settings+=(--set "$setting")
        overrides+=" --override $setting"
    done
    "$TARGET/tests/loadgen" kafka start --data-dir "$kafka" --heap 512m "${settings[@]}" \
        >"$SCRATCH/kafka.out" 2>"$SCRATCH/kafka.log" &
    pid=$!
    until address=$(awk '/^ready/ { print $2 }' "$SCRATCH/kafka.out") && [ -n "$address" ]; do
        kill -0 "$pid" 2>/dev/null || { log_end "$SCRATCH/kafka.log"; return 1; }
        [ $((tries += 1)) -lt 3000 ] || { echo "no Kafka after 300 s"; kill "$pid"; return 1; }
        sleep 0.1
    done
    BROKER_OPTIONS="${BROKER_OPTIONS:-}$overrides" with_broker compared {} "$address"
    status=$?
    kill "$pid"
    wait "$pid"
    return $status
}

compared() { # our address, Kafka's
    local python=$CACHE/venv/bin/python compaction status
    "$python" tests/clients/commands.py "$TARGET/tests/thalweg" "$TOOL_JARS" "$@" &&
        java_program Alike "$@" || return 1
    "$python" tests/clients/compaction.py "$@" &
    compaction=$!
    # What these expect of us, Kafka does, too.
    # shellcheck disable=SC2086 # several words
    together_or_alone "$2" $GROUP_TESTS &&
        together_or_alone "$2" $TRANSACTION_TESTS java_shares $COMPARED_APPLICATIONS
    status=$?
    wait "$compaction" || status=1
    return $status
}

# Kafka, too, puts out a member that gets no time from a busy machine: who fails beside the others
# has another try without them.
together_or_alone() {
    local address=$1 one status=0
    together "$@" && return
    for one in "${FAILED_TOGETHER[@]}"; do
        echo "once more, alone: $one"
        "$one" "$address" || status=1
    done
    return $status
}

# The brokers are as users get them: how long it takes is what counts.
step_failover() {
    local jars
    [ "$COMPARED_FAULTS" != none ] || skip 'a measurement that only --long takes' || return
    jars=$("$TARGET/tests/loadgen" kafka fetch) &&
        try_nodes 5400 "$TARGET/tests/thalweg" "$COMPARED_CLIENTS" --kafka "$jars" --idle 20 \
            ${COMPARED_FAULTS:+--only "$COMPARED_FAULTS"}
}

# Each at its small size, for which the figures mean nothing.
step_beside() {
    local what
    for what in $COMPARED_WORK; do
        echo "$what"
        "$CACHE/venv/bin/python" -B tests/clients/beside.py "$what" --small --rounds 1 \
            --data-dir "$SCRATCH" || return 1
    done
}

step_feature_times() {
    local jars
    jars=$("$TARGET/tests/loadgen" kafka fetch) &&
        PATH=$CACHE/venv/bin:$PATH operate feature_times "$jars" --rounds 1
}

step_beside_moves() {
    [ -n "${THALWEG_LONG:-}" ] || skip 'a measurement that only --long takes' || return
    "$CACHE/venv/bin/python" -B tests/nodes/beside_moves.py "$TARGET"/tests/{thalweg,loadgen} \
        "$SCRATCH"
}
