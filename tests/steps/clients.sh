# shellcheck shell=bash
# Real Kafka clients against one broker.

step steering     rotating 120 shared kcat,python,java,go,kafkajs 'on 8 shards, clients see one broker, or each shard at its port'
step weekend      rotating  60 shared faketime,kcat 'retention resumes after two days of downtime'
step kcat         default   60 shared kcat,python 'kcat produces and consumes 100,000 records'
step confluent    ci        60 shared python 'confluent-kafka: headers, timestamps, idempotence'
step kept_data    ci       120 shared python,zstd 'data directories of earlier versions are read whole'
step kept_metadata ci       40 shared python,zstd 'a stored cluster keeps its demotion and the width of a topic'
step kept_sorted  rotating 280 shared python,zstd 'those directories are read whole after their segments are sorted'
step groups       ci        90 shared python,java,go 'members of both group protocols join, leave and die'
step late_heartbeats rotating 90 shared python,java 'consumers learn their assignments although responses are lost'
step java         ci        90 shared java 'the Java client: topics, produce, consume, groups'
step apache       rotating 180 shared java "Apache Kafka's tools, on one node and on three"
step transactions ci        60 shared python,java 'committed records are read exactly once'
step shares       ci        60 shared java 'members of a share group divide a topic'
step pythons      ci        90 shared python 'kafka-python and aiokafka'
step go_clients   ci        90 shared go 'franz-go and Sarama, with overlapping rebalances'
step mixed_calls  ci        90 shared python,java,go 'clients mix their other calls into their work, with default settings'
step run_faults   ci        60 alone  python,pytest,java,go 'under the faults of thalweg run, only idempotent producers pass'
step kafkajs      ci        60 shared kafkajs 'kafkajs, with overlapping groups'
step missing      ci        30 shared python 'unsupported requests fail at once and do not hang'
step rdkafka      rotating 300 shared - 'rdkafka for Rust produces and consumes'

step_kcat() { on_both_cores tests/clients/kcat.sh {} "$CACHE/venv/bin/python"; }

# The client's own topic must have records in the journal of each core. (The test with
# confluent-kafka deletes its topic, and asks who leads it instead.)
on_both_cores() {
    local inspected=$SCRATCH/inspected
    with_broker "$@" || return 1
    "$TARGET/tests/thalweg" inspect "$SCRATCH/broker" >"$inspected" || return 1
    awk '/^shard / { shard = $2 }
        $2 ~ /^[^_(].*-[0-9]+$/ && $4 > 0 {
            topic = $2
            sub(/-[0-9]+$/, "", topic)
            if (!found[topic, shard]++ && ++shards[topic] == 2) both = 1
        }
        END { exit !both }' "$inspected" && return
    echo "no topic has records on both cores:" >&2
    cat "$inspected" >&2
    return 1
}

step_confluent() { with_broker "$CACHE/venv/bin/python" tests/clients/confluent.py {}; }

step_kept_data() {
    local kept=tests/fixtures
    kept_single $kept/format-1/{data.tar.zst,expected.json} &&
        kept_single $kept/format-2/single.{tar.zst,json} &&
        kept_three $kept/format-2/three.{tar.zst,json} &&
        kept_single $kept/{format-3/single.tar.zst,release-dc72041/killed.json} &&
        kept_single $kept/{format-4/single.tar.zst,release-dc72041/killed.json} &&
        kept_release $kept/release-32f8b9c &&
        kept_release $kept/release-dc72041 &&
        kept_release $kept/release-0edef7c &&
        kept_single $kept/release-0edef7c/sorted.{tar.zst,json} &&
        kept_release $kept/release-c433d6c &&
        kept_single $kept/release-c433d6c/sorted.{tar.zst,json} &&
        kept_release $kept/release-62e8fd3 &&
        kept_single $kept/release-62e8fd3/sorted.{tar.zst,json} &&
        BROKER_OPTIONS="--override remote.log.storage.url=file://$SCRATCH/bucket" \
            kept_single $kept/release-62e8fd3/tiered.{tar.zst,json} &&
        BROKER_OPTIONS="--override remote.log.storage.url=file://$SCRATCH/bucket" \
            kept_single $kept/release-c433d6c/tiered.{tar.zst,json} &&
        BROKER_OPTIONS="--override remote.log.storage.url=file://$SCRATCH/bucket" \
            kept_single $kept/{metadata-17/tiered.tar.zst,release-c433d6c/tiered.json}
}

step_kept_metadata() {
    local python=$CACHE/venv/bin/python kept=tests/fixtures
    unpack_kept $kept/metadata-17/three.tar.zst &&
        "$python" -B tests/nodes/kept_metadata.py "$TARGET/tests/thalweg" "$SCRATCH/data" \
            "$python" tests/clients/kept_data.py {} $kept/release-c433d6c/three.json
}

step_kept_sorted() { SORTS_KEPT=1 step_kept_data; }

kept_release() { # its folder
    local secured='--override super.users=User:ANONYMOUS --override authorizer.class.name='
    secured+=org.apache.kafka.metadata.authorizer.StandardAuthorizer
    kept_single "$1"/killed.{tar.zst,json} &&
        BROKER_OPTIONS=$secured kept_single "$1"/access.{tar.zst,json} &&
        kept_three "$1"/three.{tar.zst,json}
}

kept_three() { # the archive, and what a client must find in it
    local python=$CACHE/venv/bin/python
    unpack_kept "$1" &&
        "$python" -B tests/nodes/kept_cluster.py "$TARGET/tests/thalweg" "$SCRATCH/data" \
            "$python" tests/clients/kept_data.py {} "$2"
}

unpack_kept() {
    rm -rf "$SCRATCH"/{data,bucket} && tar --zstd -xf "$1" -C "$SCRATCH" || return
    [ -z "${SORTS_KEPT:-}" ] ||
        "$CACHE/venv/bin/python" -B tests/nodes/kept_sorted.py "$TARGET/tests/thalweg" "$SCRATCH/data"
}

kept_single() { # the archive, and what a client must find in it
    unpack_kept "$1" || return 1
    # The groups' offsets grow old, too.
    BROKER_DATA=$SCRATCH/data \
        BROKER_OPTIONS="${BROKER_OPTIONS:-} --override offsets.retention.minutes=1000000000" \
        with_broker "$CACHE/venv/bin/python" tests/clients/kept_data.py {} "$2"
}

step_groups() {
    local sooner='--override group.consumer.heartbeat.interval.ms=500'
    sooner+=' --override group.consumer.session.timeout.ms=10000'
    # shellcheck disable=SC2086 # several words
    BROKER_OPTIONS="${BROKER_OPTIONS:-} $sooner" with_broker together {} $GROUP_TESTS
}

GROUP_TESTS='python_groups python_members java_members go_members'

python_groups() { timeout -k 9 300 "$CACHE/venv/bin/python" tests/clients/groups.py "$1"; }

python_members() { timeout -k 9 300 "$CACHE/venv/bin/python" tests/clients/consumer_groups.py "$1"; }

java_members() { java_program Members "$1"; }

go_members() { timeout -k 9 300 "$TARGET/tests/go/members" "$1"; }

step_late_heartbeats() {
    timeout -k 9 200 "$CACHE/venv/bin/python" -B tests/clients/late_heartbeats.py \
        "$TARGET/tests/thalweg" "$SCRATCH" "$TARGET/tests/java:$TOOL_JARS/*:$APPLICATIONS/*"
}

# The client is outside the workspace, because it compiles librdkafka. The build has a low priority,
# because other steps run brokers meanwhile.
build_rdkafka() {
    local client=(--manifest-path tests/rdkafka/Cargo.toml --locked -q --target-dir "$TARGET/rdkafka")
    twice nice -n 15 cargo build "${client[@]}" &&
        nice -n 15 cargo clippy "${client[@]}" -- -D warnings
}

step_rdkafka() { build_rdkafka && on_both_cores "$TARGET/rdkafka/debug/client-rdkafka" {}; }

step_java() {
    with_broker java_program Client {} topics configs produce consume places changes groups \
        rebalance deletion
}

step_apache() {
    with_broker java_program Tools {} topics described console performance offsets cluster \
        verifiable-producer configs broker-configs loggers partitions records log-dirs latency \
        groups consumer-performance verifiable-consumer deletion || return 1
    echo 'with three nodes'
    java_program Nodes "$TARGET/tests/thalweg" "$SCRATCH/nodes" && return
    log_ends "$SCRATCH"/nodes/*.log
    return 1
}

TRANSACTION_TESTS='python_transactions java_transactions'

# shellcheck disable=SC2086 # several words
step_transactions() { with_broker together {} $TRANSACTION_TESTS; }

python_transactions() {
    timeout -k 9 300 "$CACHE/venv/bin/python" tests/clients/transactions.py "$1"
}

java_transactions() { java_program Transactor "$1"; }

step_shares() { with_broker java_shares {}; }

java_shares() { java_program Sharer "$1"; }

step_pythons() { with_broker pythons {} topics produce consume changes groups deletion; }

pythons() {
    timeout -k 9 300 "$CACHE/venv/bin/python" tests/clients/kafka_python.py "$@" &&
        timeout -k 9 300 "$CACHE/venv/bin/python" tests/clients/aio.py "$@"
}

# Both wait more than they work.
step_go_clients() { with_broker go_clients {} ; }

go_clients() {
    local franz status
    timeout -k 9 300 "$TARGET/tests/go/franz" "$1" &
    franz=$!
    timeout -k 9 300 "$TARGET/tests/go/sarama" "$1"
    status=$?
    wait "$franz" || status=1
    return $status
}

step_mixed_calls() {
    local python=$CACHE/venv/bin/python
    local java="java -Xmx256m -XX:TieredStopAtLevel=1 -cp $TARGET/tests/java:$TOOL_JARS/*"
    timeout -k 9 400 "$python" -B tests/nodes/mixed_calls.py "$TARGET/tests/thalweg" "$SCRATCH" \
        "$SEED" --client librdkafka classic,consumer "$python tests/clients/mixed.py" \
        --client franz-go classic "$TARGET/tests/go/mixed" \
        --client java classic,consumer "$java Mixed" && return
    log_ends "$SCRATCH"/*.log
    return 1
}

# Without the other jars, Java does not spend seconds of CPU to set up logging.
step_run_faults() {
    local jars=("$TOOL_JARS"/{kafka-clients,slf4j-api}-*.jar)
    with_go "$CACHE/venv/bin/python" -B tests/nodes/run_faults.py "$TARGET/tests/thalweg" \
        "$SCRATCH" "$SEED" "$CACHE/venv/bin/pytest" "$TARGET/tests/java:${jars[0]}:${jars[1]}"
}

step_kafkajs() { with_broker kafkajs {}; }

kafkajs() {
    NODE_PATH=$CACHE/kafkajs/node_modules timeout -k 9 300 node tests/clients/kafkajs/client.js "$@"
}

step_weekend() { tests/clients/weekend.sh "$TARGET/tests/thalweg"; }

# A broker for each client, so that its log speaks of no other.
step_steering() {
    local python=$CACHE/venv/bin/python status=0
    local old="timeout -k 9 60 $python tests/clients/librdkafka.py {} kcat"
    # shellcheck disable=SC2086 # several words
    steered kcat single $old || status=1
    steered kafkajs single kafkajs {} steady || status=1
    # shellcheck disable=SC2086
    BROKERS=8 steered kcat ports $old || status=1
    steered kafkajs ports kafkajs {} steady || status=1
    steered confluent ports timeout -k 9 60 "$python" tests/clients/librdkafka.py {} confluent ||
        status=1
    steered confluent single timeout -k 9 60 "$python" tests/clients/librdkafka.py {} confluent ||
        status=1
    steered java ports java_program Client {} steady || status=1
    steered franz-go ports timeout -k 9 60 "$TARGET/tests/go/franz" {} steady || status=1
    steered sarama single timeout -k 9 60 "$TARGET/tests/go/sarama" {} steady || status=1
    steered aiokafka ports timeout -k 9 60 "$python" tests/clients/aio.py {} steady || status=1
    steered kafka-python ports timeout -k 9 60 "$python" tests/clients/kafka_python.py {} steady ||
        status=1
    return $status
}

steered() { # client, a `single` broker or `ports`, command
    local name=$1 sees=$2 options='--shards 8'
    shift 2
    [ "$sees" != ports ] || options+=' --listener-layout ports'
    local log=info,thalweg::shard::clients::connections=debug
    log+=,thalweg::shard::clients::migration=debug,thalweg::shard::stop=debug
    RUST_LOG=$log BROKER_OPTIONS=$options with_broker "$@" || return 1
    "$CACHE/venv/bin/python" tests/clients/steering.py "$name" "$sees" "$SCRATCH/broker.log"
}

step_missing() { with_broker "$CACHE/venv/bin/python" tests/clients/missing.py {}; }
