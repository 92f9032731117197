"""A librdkafka client that writes all the time, watches the ISRs, and reads everything back."""

import threading
import time

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from harness import wait_for

TOPIC = "orders"
PARTITIONS = 6
REPLICAS = 3
MIN_ISR = 2


class Workload:
    def __init__(self, bootstrap, security=None):
        self.config = {"bootstrap.servers": bootstrap, "log_level": 0,
                       "socket.connection.setup.timeout.ms": 1000, "reconnect.backoff.max.ms": 200}
        self.config |= security or {}
        admin = AdminClient(self.config)
        # With the cluster's defaults, which `isrs` checks.
        admin.create_topics([NewTopic(TOPIC, PARTITIONS)])[TOPIC].result(60)
        self.producer = Producer(self.config | {
            "enable.idempotence": True, "request.timeout.ms": 2000, "socket.timeout.ms": 2000,
            "retry.backoff.max.ms": 200, "topic.metadata.refresh.interval.ms": 500})
        wait_for("the topic", lambda: self.isrs() == [REPLICAS] * PARTITIONS)
        self.sent, self.acknowledged, self.errors = 0, 0, []
        self.smallest_isr = REPLICAS
        self.is_done = threading.Event()
        self.threads = [threading.Thread(target=it, daemon=True) for it in (self.write, self.watch)]
        for thread in self.threads:
            thread.start()

    def addresses(self):
        brokers = self.producer.list_topics(TOPIC, 60).brokers.values()
        return sorted(f"{broker.host}:{broker.port}" for broker in brokers)

    def isrs(self):
        """Returns the size of each partition's ISR, or nothing if no node answers."""
        try:
            topic = self.producer.list_topics(TOPIC, 1).topics[TOPIC]
        except KafkaException:
            return []
        return [len(partition.isrs) for partition in topic.partitions.values()]

    def watch(self):
        while not self.is_done.wait(0.02):
            self.smallest_isr = min([self.smallest_isr, *self.isrs()])

    def write(self):
        while not self.is_done.wait(0.005):
            self.producer.produce(TOPIC, str(self.sent).ljust(1000),
                                  partition=self.sent % PARTITIONS, on_delivery=self.on_delivery)
            self.sent += 1
            self.producer.poll(0)

    def on_delivery(self, error, _):
        if error:
            self.errors.append(error)
        else:
            self.acknowledged += 1

    def wait_for_writes(self):
        """Waits until every partition has acknowledged records that were sent after this call."""
        wanted = self.sent + 10 * PARTITIONS
        wait_for("acknowledgements",
                 lambda: self.acknowledged >= max(wanted, self.sent - PARTITIONS + 1))

    def finish(self):
        """Checks that no ISR was below the minimum, and that each record is there once."""
        self.is_done.set()
        for thread in self.threads:
            thread.join()
        assert self.producer.flush(60) == 0 and not self.errors, self.errors
        # Not smaller, and not larger either: the restarts must have been seen.
        assert self.smallest_isr == MIN_ISR, f"the smallest ISR had {self.smallest_isr} replicas"
        for partition, values in enumerate(self.read()):
            assert values == list(range(partition, self.sent, PARTITIONS)), f"{TOPIC}-{partition}"
        print(f"{self.sent} records were acknowledged and read back")

    def read(self):
        consumer = Consumer(self.config | {"group.id": "unused", "enable.auto.commit": False,
                                           "enable.partition.eof": True, "fetch.wait.max.ms": 10})
        consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in range(PARTITIONS)])
        values, ended = [[] for _ in range(PARTITIONS)], set()
        deadline = time.monotonic() + 60
        while len(ended) < PARTITIONS:
            assert time.monotonic() < deadline, f"only {ended} were read to their ends"
            if (record := consumer.poll(0.1)) is None:
                continue
            if not record.error():
                values[record.partition()].append(int(record.value()))
            elif record.error().name() == "_PARTITION_EOF":
                ended.add(record.partition())
        consumer.close()
        return values
