# shellcheck shell=bash
# Applications that are built on Kafka, while they and the brokers are killed.

step connect      rotating  60 shared java 'Kafka Connect copies a file through a topic'
step distributed  rotating  90 shared python,java 'distributed Connect writes each line once'
step streams      rotating  90 shared java 'Kafka Streams adds each number once'
step debezium     rotating  90 shared python,java,postgres 'Debezium reads each PostgreSQL change once'
step registry     rotating  90 shared python,java 'a schema registry finds its schemas again'
step applications rotating 180 alone  root,python,java,postgres 'these four survive kills of three nodes'
step decoding     rotating  90 shared python,java,openssl 'Avro, Protobuf and JSON Schema are decoded'

step_connect() { with_broker tests/clients/connect.sh {} "$TOOL_JARS"; }

# Of the applications and their broker each is killed, the broker once: each time, the members of
# groups have their whole timeout again.
# shellcheck disable=SC2046 # several words
step_distributed() { BROKER_LIVES=12 with_broker $(distributed); }

step_streams() { BROKER_LIVES=12 with_broker java_streams {}; }

java_streams() { java_program Streams "$1" classic; }

# shellcheck disable=SC2046
step_debezium() { BROKER_LIVES=12 with_broker $(debezium); }

step_registry() {
    # shellcheck disable=SC2046
    BROKER_LIVES=12 with_broker $(registry)
}

step_decoding() {
    $APPLICATION tests/clients/decoding.py "$TARGET/tests/thalweg" "$APPLICATIONS/registry"
}

copiers() { # address
    local command
    command=$(distributed)
    ${command//\{\}/$1}
}

# Each is a command in which {} becomes the address.
distributed() { echo "$APPLICATION tests/clients/distributed.py {} $TOOL_JARS"; }

debezium() { echo "$APPLICATION tests/clients/debezium.py {} $TOOL_JARS $APPLICATIONS/plugins"; }

registry() { echo "$APPLICATION tests/clients/registry.py {} $APPLICATIONS/registry"; }

APPLICATION="timeout -k 9 300 $CACHE/venv/bin/python -B"

# As many at a time as two cores can serve; Streams by both protocols.
step_applications() {
    local adder
    adder="timeout -k 9 300 java -Xmx256m -XX:TieredStopAtLevel=1"
    adder+=" -cp $TARGET/tests/java:$TOOL_JARS/*:$APPLICATIONS/* Streams {}"
    outlive "$(distributed)" "$(debezium)" "$(registry)" &&
        outlive "$adder classic" "$adder streams"
}

outlive() { # commands: three nodes are killed under them, which forget what they have not flushed
    local sooner='--override group.streams.heartbeat.interval.ms=500'
    sooner+=' --override group.streams.session.timeout.ms=6000'
    sooner+=' --override group.streams.initial.rebalance.delay.ms=500'
    rm -rf "$SCRATCH/outlived" && mkdir "$SCRATCH/outlived" || return 1
    # shellcheck disable=SC2086 # several words
    "$CACHE/venv/bin/python" -B tests/nodes/applications.py $sooner "$SCRATCH/outlived" \
        "$TARGET/tests/thalweg-faults" "$@" && return
    log_ends "$SCRATCH"/outlived/*.log
    return 1
}
