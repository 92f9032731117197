# shellcheck shell=bash
# `thalweg mirror`, with real Kafka brokers as its source.

step mirror_manual  ci       120 shared python,java 'each command of "Move from Kafka" does what the page says'
step mirror_move    rotating 300 alone  python,java 'three Kafka brokers move under load and kills, and lose nothing'
step mirror_cases   rotating 300 shared python,java 'refusals, stopped topics, configs, standby, backup and the way back'
step mirror_secured rotating  90 shared python,java,openssl 'a move with TLS, SASL, ACLs and quotas on both sides'
step mirror_oldest  rotating 240 shared python,java,mvn 'Kafka 2.4 is a source'
step mirror_kafka_3 rotating  90 shared python,java,mvn 'Kafka 3.7 is a source, with its configs and hidden topics'
step mirror_kept    rotating  60 shared python,zstd "the last release's data directories become targets"
step beside_mirror  long     900 last   python,java,mvn,release 'the mirror is measured beside MirrorMaker 2'
step mirror_bench   rotating 150 alone  python,java,mvn 'that measurement works, at its small size'

OLDEST_KAFKA=$CACHE/kafka-2.4.1
KAFKA_3=$CACHE/kafka-3.7.2
MIRROR_MAKER=$CACHE/mirror-maker-4.3.1

step_mirror_manual() { try_mirror mirror_manual "$TARGET/tests/thalweg" "$TOOL_JARS"; }

# As in `cluster`, each kill of a Thalweg node is a power cut too.
step_mirror_move() {
    THALWEG_FAULTS=volatile-disk try_mirror mirror_move "$TARGET/tests/thalweg-faults" \
        "$TOOL_JARS" "$TARGET/tests/java:$TOOL_JARS/*:$APPLICATIONS/*"
}

step_mirror_cases() { try_mirror mirror_cases "$TARGET/tests/thalweg" "$TOOL_JARS"; }

step_mirror_secured() { try_mirror mirror_secured "$TARGET/tests/thalweg" "$TOOL_JARS"; }

step_mirror_oldest() {
    install_jars kafka-2.4 "$OLDEST_KAFKA" &&
        try_mirror mirror_cases "$TARGET/tests/thalweg" "$OLDEST_KAFKA" --zookeeper
}

step_mirror_kafka_3() {
    install_jars kafka-3.7 "$KAFKA_3" &&
        try_mirror mirror_cases "$TARGET/tests/thalweg" "$KAFKA_3" --kafka-3
}

step_mirror_kept() {
    local kept=tests/fixtures/release-32f8b9c python=$CACHE/venv/bin/python
    local use=("$python" -B tests/nodes/mirror_target.py "$TARGET/tests/thalweg" "$SCRATCH" '{}')
    unpack_kept $kept/killed.tar.zst && BROKER_DATA=$SCRATCH/data with_broker "${use[@]}" &&
        unpack_kept $kept/three.tar.zst &&
        "$python" -B tests/nodes/kept_cluster.py "$TARGET/tests/thalweg" "$SCRATCH/data" "${use[@]}"
}

step_beside_mirror() { measure_mirror; }

step_mirror_bench() { measure_mirror --small --rounds 1; }

measure_mirror() { # options
    install_jars mirror-maker "$MIRROR_MAKER" &&
        "$CACHE/venv/bin/python" -B tests/nodes/beside_mirror.py "$TARGET"/tests/{thalweg,loadgen} \
            "$SCRATCH" "$TOOL_JARS" "$MIRROR_MAKER" "$@"
}

install_jars() { # the name of a pom in tests/clients/java, and the folder for its jars
    [ -d "$2" ] || { maven_copy "tests/clients/java/$1.xml" "$2.part" && mv "$2.part" "$2"; }
}

try_mirror() { # the script, the broker, and the arguments after the folder
    local logs
    timeout -k 9 1500 "$CACHE/venv/bin/python" -B "tests/nodes/$1.py" "$2" "$SCRATCH" "${@:3}" &&
        return
    mapfile -t logs < <(find "$SCRATCH" -maxdepth 2 -name '*.log' -size +0 -mmin -5)
    log_ends "${logs[@]}"
    return 1
}
