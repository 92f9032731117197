#!/usr/bin/env bash
# Starts what is in the image as Testcontainers' Kafka modules start their containers, each step as
# its module does it, and then runs a client.
#
#   testcontainers.sh MODULE FOLDER THALWEG CLIENT...    ({} becomes the address for clients)
#
# FOLDER, which is made, becomes the container's root. Processes, mounts, host name and network are
# the container's own, too, so the ports are those that the modules name. It takes root. The steps
# are those of testcontainers-java 2.0.5, testcontainers-go 0.40.0, testcontainers-python 4.15.0 and
# testcontainers-node 12.2.0.
set -euo pipefail

if [ "${1:-}" != --inside ]; then
    exec unshare --net --mount --uts --pid --fork --kill-child -- "$0" --inside "$@"
fi
# shellcheck source=tests/installed/root.sh
. "$(dirname "$0")/root.sh"
module=$2 root=$3 thalweg=$4
shift 4
image=$(dirname "$0")/../../tuning/image
user=1000 # no root, as in the image

# What tuning/Dockerfile makes, of the programs of this machine.
make_root() {
    copy_programs "$root" sh bash sed sleep hostname true
    mkdir "$root/data"
    cp "$thalweg" "$root/usr/local/bin/thalweg"
    copy_libraries "$root" "$thalweg"
    ln -s /bin/true "$root/usr/local/bin/zookeeper-server-start"
    cp -R "$image/kafka" "$image/confluent" "$root/etc/"
    chown -R "$user:$user" "$root"/{data,etc/kafka,etc/confluent}
    hostname container
    echo '127.0.0.1 localhost container' >"$root/etc/hosts"
    ip link set lo up
    mount_kernel "$root"
    : >"$root/log"
}

# The container's first process, with the image's variables and the module's.
container() {
    env -i -C / PATH=/usr/local/bin:/usr/sbin:/bin HOSTNAME=container \
        THALWEG_DEFAULT_DATA_DIR=/data "${environment[@]}" \
        chroot --userspec="$user:$user" "$root" /bin/sh -c "cd /tmp; exec \"\$@\"" sh "$@" \
        >"$root/log" 2>&1 &
    first=$!
}

# A copy into the container: whole, or not there at all.
copy_in() { # path, mode
    cat >"$root/copied"
    chmod "$2" "$root/copied"
    mv "$root/copied" "$root$1"
}

says() { wait_for_line "$1" "$root/log" "$first"; }

environment=(
    KAFKA_INTER_BROKER_LISTENER_NAME=BROKER
    KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1
    KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS=1
    KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0
)
# Of those that have a controller: but for Python's, which is asked for it by `with_kraft()`.
kraft=(
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
    KAFKA_PROCESS_ROLES=broker,controller
    KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
    KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9094
    KAFKA_NODE_ID=1
)
longest=KAFKA_LOG_FLUSH_INTERVAL_MESSAGES=9223372036854775807
on_9093=PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092

start_java() {
    local script=/tmp/testcontainers_start.sh
    port=9092
    environment+=("${kraft[@]}" "$longest" CLUSTER_ID=4L6g3nShT-eMCtK--X86sw
        KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR=1 KAFKA_TRANSACTION_STATE_LOG_MIN_ISR=1
        KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093,CONTROLLER://0.0.0.0:9094)
    container sh -c "while [ ! -f $script ]; do sleep 0.1; done; $script"
    copy_in $script 777 <<-END
		#!/bin/bash
		export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:$port,BROKER://container:9093
		/etc/kafka/docker/run 
	END
    says 'Transitioning from RECOVERY to RUNNING'
}

start_go() {
    local script=/usr/sbin/testcontainers_start.sh
    port=9093
    environment+=("${kraft[@]}" "$longest" KAFKA_BROKER_ID=1
        KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR=1 KAFKA_TRANSACTION_STATE_LOG_MIN_ISR=1
        "KAFKA_LISTENERS=$on_9093,CONTROLLER://0.0.0.0:9094"
        "KAFKA_REST_BOOTSTRAP_SERVERS=$on_9093,CONTROLLER://0.0.0.0:9094")
    container sh -c "while [ ! -f $script ]; do sleep 0.1; done; bash $script"
    copy_in $script 755 <<-END
		#!/bin/bash
		source /etc/confluent/docker/bash-config
		export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:$port,BROKER://container:9092
		echo Starting Kafka KRaft mode
		sed -i '/KAFKA_ZOOKEEPER_CONNECT/d' /etc/confluent/docker/configure
		echo 'kafka-storage format -t "\$(kafka-storage random-uuid)"' >> /etc/confluent/docker/configure
		echo '' > /etc/confluent/docker/ensure
		/etc/confluent/docker/configure
		/etc/confluent/docker/launch
	END
    says 'Transitioning from RECOVERY to RUNNING'
}

python_script() { # what comes first
    copy_in /tc-start.sh 644 <<-END
		#!/bin/bash
		$1
		export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:$port,BROKER://\$(hostname -i):9092
		. /etc/confluent/docker/bash-config
		/etc/confluent/docker/configure
		/etc/confluent/docker/launch
	END
}

start_python() {
    port=9093
    environment+=(KAFKA_BROKER_ID=1 KAFKA_LOG_FLUSH_INTERVAL_MESSAGES=10000000
        "KAFKA_LISTENERS=$on_9093"
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT)
    container sh -c "while [ ! -f /tc-start.sh ]; do sleep 0.1; done; sh /tc-start.sh"
    python_script "echo 'clientPort=2181' > zookeeper.properties
        zookeeper-server-start zookeeper.properties &
        export KAFKA_ZOOKEEPER_CONNECT='localhost:2181'"
    says '\[KafkaServer id=[0-9]+\] started'
}

start_python_kraft() {
    port=9093
    environment+=("${kraft[@]}" KAFKA_BROKER_ID=1 KAFKA_LOG_FLUSH_INTERVAL_MESSAGES=10000000
        CLUSTER_ID=MkU3OEVBNTcwNTJENDM2Qk "KAFKA_LISTENERS=$on_9093,CONTROLLER://0.0.0.0:9094")
    container sh -c "while [ ! -f /tc-start.sh ]; do sleep 0.1; done; sh /tc-start.sh"
    python_script "sed -i '/KAFKA_ZOOKEEPER_CONNECT/d' /etc/confluent/docker/configure
        echo 'kafka-storage format -t MkU3' >> /etc/confluent/docker/configure"
    says 'Kafka Server started'
}

# With an image whose tag is 8.0.0 or later: it starts a ZooKeeper, and waits for it, otherwise.
start_node() {
    local script=/tmp/testcontainers_start.sh tries=0
    port=9093
    environment+=("${kraft[@]}" "$longest" KAFKA_BROKER_ID=1 CLUSTER_ID=4L6g3nShT-eMCtK--X86sw
        KAFKA_TRANSACTION_STATE_LOG_MIN_ISR=1 KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE=false
        KAFKA_ADVERTISED_LISTENERS=BROKER://localhost:9092
        "KAFKA_LISTENERS=$on_9093,CONTROLLER://0.0.0.0:9094")
    container sh -c "echo 'Waiting for script...'
        while [ ! -f $script ]; do sleep 0.1; done; $script"
    says 'Waiting for script...'
    copy_in $script 777 <<-END
		#!/bin/bash
		export KAFKA_ADVERTISED_LISTENERS=BROKER://container:9092,PLAINTEXT://localhost:$port
		/etc/confluent/docker/run 
	END
    # It waits for the port, which it tries in the container.
    until chroot "$root" /bin/bash -c "</dev/tcp/localhost/$port" 2>/dev/null; do
        kill -0 "$first" 2>/dev/null || { echo "it ended"; return 1; }
        [ $((tries += 1)) -lt 600 ] || { echo "not listening after 30 s"; return 1; }
        sleep 0.05
    done
}

make_root
trap 'show_log_of_failure "$root/log"' EXIT
began=$(date +%s%N)
"start_$module"
echo "ready $((($(date +%s%N) - began) / 1000000)) ms after the container's first process"
check "the data are not in the image's volume" test -e "$root/data/manifest.toml"
"${@//\{\}/localhost:$port}"
