# shellcheck shell=bash
# Real Kafka clients against brokers with TLS, SASL, ACLs and quotas.

SECURITY_NEEDS=openssl,kcat,python,java,go,kafkajs

step secure_node     ci       150 shared "$SECURITY_NEEDS" 'each client logs in by each mechanism, or is refused'
step secure_cluster  rotating 180 shared "$SECURITY_NEEDS" 'the same on three nodes, with rotation and a kill'
step secure_steering rotating  60 shared openssl,python,java 'SASL_SSL connections move to the shard of their partition'
step secure_rollout  rotating  60 shared python 'a plaintext cluster is secured node by node, under load'
step secure_upgrade  ci        90 last   python 'secured nodes are upgraded under load, and then refuse a start without their file'

after secure_upgrade build_released

SECURED_LIBRARIES=(java librdkafka franz-go sarama kafkajs aiokafka kafka-python kcat)

step_secure_node() { try_secured one "${SECURED_LIBRARIES[@]}"; }

step_secure_cluster() { try_secured three "${SECURED_LIBRARIES[@]}"; }

step_secure_steering() {
    local log=info,thalweg::shard::clients::connections=debug
    log+=,thalweg::shard::clients::migration=debug,thalweg::shard::stop=debug
    RUST_LOG=$log try_secured steering java librdkafka
}

step_secure_rollout() {
    mkdir "$SCRATCH/rollout" || return 1
    timeout -k 9 400 "$CACHE/venv/bin/python" -B tests/nodes/secured_rollout.py \
        "$TARGET/tests/thalweg" "$SCRATCH/rollout" && return
    log_ends "$SCRATCH"/rollout/n?.log
    return 1
}

step_secure_upgrade() {
    step_build_released && mkdir "$SCRATCH/upgrade" || return
    timeout -k 9 400 "$CACHE/venv/bin/python" -B tests/nodes/secured_upgrade.py \
        "$TARGET/tests/thalweg" "$SCRATCH/upgrade" "$RELEASED_BROKER" && return
    log_ends "$SCRATCH"/upgrade/n?.log
    return 1
}

try_secured() { # a part of tests/nodes/secured.py, and libraries
    local part=$1 library clients=()
    for library in "${@:2}"; do
        clients+=("$library=$(secured_client "$library")")
    done
    NODE_PATH=$CACHE/kafkajs/node_modules timeout -k 9 600 "$CACHE/venv/bin/python" -B \
        tests/nodes/secured.py "$TARGET/tests/thalweg" "$SCRATCH" "$part" "${clients[@]}" && return
    log_ends "$SCRATCH"/*/n?.log
    return 1
}

secured_client() { # prints the command that runs a library's cases
    case $1 in
        java) echo "java -Xmx512m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC" \
            "-cp $TARGET/tests/java:$TOOL_JARS/* Security" ;;
        franz-go | sarama) echo "$TARGET/tests/go/security $1" ;;
        kafkajs) echo "node --no-warnings tests/clients/kafkajs/security.js" ;;
        *) echo "$CACHE/venv/bin/python tests/clients/security.py $1" ;;
    esac
}
