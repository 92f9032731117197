"""Random faults of real nodes, under an idempotent and a transactional librdkafka producer.

    storm.py THALWEG FOLDER [--nodes 5] [--seconds 20] [--seed N]

Nodes are killed, stopped, paused and emptied, and the topics' configs change. At the end every
acknowledged record is at its offset, once and in order; exactly the committed transactions are
read; the replicas are equal; and no node has logged an error while all disks were sound.
"""

import argparse
import collections
import itertools
import random
import shutil
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
)
from loopback import TIMEOUT_S, Cluster

PARTITIONS = 6
PLAIN, TRANSACTIONAL = "plain", "transactional"
#: The pause between two bursts of a producer, which leaves the nodes their share of two cores.
PACE_S = 0.01


def settings(cluster):
    return {"bootstrap.servers": cluster.servers, "log_level": 0,
            "retry.backoff.ms": 20, "reconnect.backoff.max.ms": 300}


def write_plain(cluster, stop):
    """Returns the partition and offset of each acknowledged value.

    The offset is None if librdkafka has inferred the success of a batch from that of a later one.
    """
    acknowledged, errors = {}, []

    def on_delivery(error, message):
        if error:
            errors.append(error)
        else:
            acknowledged[int(message.value())] = message.partition(), message.offset()

    producer = Producer({**settings(cluster), "enable.idempotence": True, "linger.ms": 2})
    numbers = itertools.count()
    while not stop.wait(PACE_S):
        for number in itertools.islice(numbers, 12):
            producer.produce(PLAIN, b"%d" % number, partition=number % PARTITIONS,
                             on_delivery=on_delivery)
        producer.poll(0)
    assert producer.flush(TIMEOUT_S) == 0, "some records were never acknowledged"
    assert not errors, errors[:3]
    return acknowledged


def retried(call):
    while True:
        try:
            return call(TIMEOUT_S)
        except KafkaException as failure:
            if not failure.args[0].retriable():
                raise


def write_transactions(cluster, stop):
    """Writes its number to every partition in each transaction. Returns the committed numbers."""
    producer = Producer({**settings(cluster), "transactional.id": "storm", "linger.ms": 1,
                         "transaction.timeout.ms": 300_000})
    retried(producer.init_transactions)
    committed = []
    for number in itertools.count():
        if stop.wait(PACE_S):
            return committed
        producer.begin_transaction()
        for partition in range(PARTITIONS):
            producer.produce(TRANSACTIONAL, b"%d" % number, partition=partition)
        if number % 5 == 4:
            producer.flush(TIMEOUT_S)
            retried(producer.abort_transaction)
        else:
            retried(producer.commit_transaction)
            committed.append(number)


def read(cluster, topic):
    """The committed values by partition and offset."""
    consumer = Consumer({**settings(cluster), "group.id": "storm", "enable.partition.eof": True,
                         "enable.auto.commit": False, "auto.offset.reset": "error"})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    values, ended = {}, set()
    while len(ended) < PARTITIONS:
        message = consumer.poll(TIMEOUT_S)
        assert message is not None, f"{topic}: only partitions {ended} were read to their end"
        if not message.error():
            values[message.partition(), message.offset()] = int(message.value())
        elif message.error().code() == KafkaError._PARTITION_EOF:
            ended.add(message.partition())
        else:
            raise KafkaException(message.error())
    consumer.close()
    return values


def change_config(cluster, dice):
    admin = AdminClient(settings(cluster))
    key, values = dice.choice([("min.insync.replicas", "12"), ("flush.messages", ["1", "1000"])])
    entry = ConfigEntry(key, dice.choice(values), incremental_operation=AlterConfigOpType.SET)
    topic = ConfigResource("topic", dice.choice([PLAIN, TRANSACTIONAL]), incremental_configs=[entry])
    cluster.await_healthy()
    admin.incremental_alter_configs([topic])[topic].result(TIMEOUT_S)


def inject(cluster, fault, dice):
    node, duration = dice.choice(cluster.nodes), dice.uniform(0, 2)
    print(f"{fault}: node {node} for {duration:.1f} s", flush=True)
    if fault == "config":
        change_config(cluster, dice)
    elif fault == "pause":
        cluster.processes[node].send_signal(signal.SIGSTOP)
        time.sleep(duration + 1)
        cluster.processes[node].send_signal(signal.SIGCONT)
    else:
        if fault == "empty":
            cluster.await_healthy()
        nodes = cluster.nodes if fault == "kill all" else [node]
        cluster.end(nodes, signal.SIGTERM if fault == "stop" else signal.SIGKILL)
        if fault == "empty":
            shutil.rmtree(cluster.data(node))
        time.sleep(duration)
        for each in nodes:
            cluster.start(each)
        # A process that has only just started cannot handle SIGTERM yet.
        cluster.await_healthy()


def check_plain(cluster, acknowledged):
    values = read(cluster, PLAIN)
    assert sorted(values.values()) == sorted(acknowledged), \
        f"{len(acknowledged)} acknowledged, {len(values)} read"
    assert all(value == offset * PARTITIONS + partition
               for (partition, offset), value in values.items()), "records are out of order"
    located = {value: place for value, place in acknowledged.items() if place[1] is not None}
    wrong = [(value, place) for value, place in located.items() if values.get(place) != value]
    assert not wrong, f"acknowledged with another offset: {wrong[:10]}"
    inferred = len(acknowledged) - len(located)
    print(f"{inferred} acknowledgements had no offset")
    assert inferred < len(acknowledged) / 100, "too many acknowledgements have no offset"


def check_transactions(cluster, committed):
    """The last markers may be written after the producer was told of its commit."""
    deadline = time.monotonic() + TIMEOUT_S
    expected = dict.fromkeys(range(PARTITIONS), committed)
    while True:
        found = collections.defaultdict(list)
        for (partition, _), value in sorted(read(cluster, TRANSACTIONAL).items()):
            found[partition].append(value)
        for partition, values in found.items():
            assert values == committed[:len(values)], f"partition {partition}: {values}"
        if found == expected:
            return
        assert time.monotonic() < deadline, "a committed transaction cannot be read"


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("thalweg")
    parser.add_argument("folder")
    parser.add_argument("--nodes", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=20)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    given = parser.parse_args()
    print(f"seed {given.seed}")
    dice, stop = random.Random(given.seed), threading.Event()
    faults = ["kill", "stop", "pause", "kill all", "config"]
    cluster = Cluster(given.thalweg, given.folder, given.nodes, ["--shards", "2"])
    with cluster, ThreadPoolExecutor() as pool:
        cluster.await_healthy()
        admin = AdminClient(settings(cluster))
        topics = [NewTopic(name, PARTITIONS, 3) for name in (PLAIN, TRANSACTIONAL)]
        for created in admin.create_topics(topics).values():
            created.result(TIMEOUT_S)
        writers = [pool.submit(it, cluster, stop) for it in (write_plain, write_transactions)]
        try:
            end = time.monotonic() + given.seconds
            while time.monotonic() < end:
                for fault in dice.sample(faults, len(faults)):
                    inject(cluster, fault, dice)
            errors = [line for node in cluster.nodes for line in cluster.log(node)
                      if " ERROR " in line]
            inject(cluster, "empty", dice)
        finally:
            stop.set()
        acknowledged, committed = (writer.result() for writer in writers)
        assert len(acknowledged) > 1_000 and len(committed) > 10, "too little was written"
        check_plain(cluster, acknowledged)
        check_transactions(cluster, committed)
        cluster.await_healthy()
        cluster.verify()
        assert not errors, "\n".join(errors)
    print(f"{len(acknowledged)} records and {len(committed)} transactions, each read once")


main()
