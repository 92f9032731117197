"""The soak's clients. They are librdkafka's, each on a thread, and they send few requests."""

import collections
import contextlib
import itertools
import logging
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    ShareConsumer,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    OffsetSpec,
)
from harness import wait_for
from soak_cluster import DEADLINE_S, Json, SoakCluster
from soak_records import Progress, Shares, Topic, Topics
from storm import retried
from tiered_harness import overrides

TICK_S = 0.25
#: The earlier release is not optimised, and would take a core for the full load.
LIGHT_TICK_S = 2.0
TRANSACTIONS_PER_COPIER = 15
SHARE_GROUP = "workers"
SHARE_CONFIGS = {"share.auto.offset.reset": "earliest", "share.record.lock.duration.ms": "15000"}
FETCHING = {"auto.offset.reset": "earliest", "isolation.level": "read_committed",
            "fetch.min.bytes": 1 << 20, "queued.max.messages.kbytes": 16_384,
            "fetch.queue.backoff.ms": 100, "check.crcs": True}
DAMAGE = {KafkaError.INVALID_MSG, KafkaError._BAD_MSG, KafkaError._BAD_COMPRESSION}
LOG = logging.getLogger("clients")


class Tasks:
    """Threads whose failure ends the run at once, even if others are blocked in a client."""

    def __init__(self) -> None:
        self.threads: list[threading.Thread] = []
        self.failures: list[Exception] = []
        self.is_ending = threading.Event()

    def start(self, task: Callable[[], None]) -> None:
        def run() -> None:
            try:
                task()
            except Exception as failure:  # noqa: BLE001 - `check` raises it
                self.failures.append(failure)

        self.threads.append(threading.Thread(target=run, daemon=True))
        self.threads[-1].start()

    def check(self) -> None:
        if self.failures:
            raise self.failures[0]

    def finish(self) -> None:
        self.is_ending.set()
        wait_for("the threads end", lambda: not any(it.is_alive() for it in self.threads),
                 timeout_s=DEADLINE_S, check=self.check)
        self.check()


def records_of(messages: Any) -> list[Any]:
    """Returns `messages`, or raises an error among them that a new client may get past."""
    for error in filter(None, (it.error() for it in messages)):
        assert not error.fatal() and error.code() not in DAMAGE, error
        raise KafkaException(error)
    return list(messages)


def ends_of(records: list[Any]) -> list[TopicPartition]:
    ends = {(it.topic(), it.partition()): it.offset() + 1 for it in records}
    return [TopicPartition(*place, end) for place, end in ends.items()]


class Load:
    def __init__(self, cluster: SoakCluster, topics: Topics) -> None:
        self.cluster, self.topics = cluster, topics
        self.settings: Json = cluster.client_settings() | {"logger": LOG}
        self.admin = AdminClient(self.settings)
        #: The number of acknowledged records in each partition. Those of `events` are due in
        #: `copies` too.
        self.acked = {it.name: [0] * it.partitions for it in topics.written()}
        self.acked[topics.copies.name] = self.acked[topics.events.name]
        self.followed = {it.name: Progress(it, self.log_start)
                         for it in topics.all() if it is not topics.accounts}
        self.shares = Shares(topics.events)
        self.events = collections.Counter[str]()
        #: The time between two bursts of a producer.
        self.tick_s = LIGHT_TICK_S
        self.writers, self.readers = Tasks(), Tasks()
        cluster.checks += [self.writers.check, self.readers.check]

    def start(self) -> None:
        topics = self.topics
        for topic in topics.all():
            self.cluster.run("topic", "create", topic.name, "--partitions", topic.partitions,
                             *overrides(topic.configs, "--config"))
        group = ConfigResource(ConfigResource.Type.GROUP, SHARE_GROUP, incremental_configs=[
            ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
            for key, value in SHARE_CONFIGS.items()])
        self.admin.incremental_alter_configs([group])[group].result(DEADLINE_S)
        for topic in topics.written():
            self.writers.start(partial(self.write, topic))
        self.readers.start(partial(self.follow, "classic", [topics.metrics, topics.copies]))
        self.readers.start(partial(self.follow, "consumer", [topics.events, topics.ledger]))
        self.readers.start(self.share)
        self.readers.start(self.copy)

    def increase(self) -> None:
        """Ends the light load. The records grow from one on that is not written yet."""
        self.tick_s = TICK_S
        self.topics.metrics.noisy_from = self.topics.metrics.due(time.time() + LIGHT_TICK_S)

    def offsets(self, topic: Topic, spec: Any) -> dict[int, int]:
        """Returns the offsets of those partitions whose leaders answer."""
        asked = {TopicPartition(topic.name, it): spec for it in range(topic.partitions)}
        found = {}
        for place, answer in self.admin.list_offsets(asked, request_timeout=3).items():
            with contextlib.suppress(KafkaException):
                found[place.partition] = answer.result().offset
        if len(found) < topic.partitions:
            # librdkafka would keep using the leaders that it has cached.
            with contextlib.suppress(KafkaException):
                self.admin.list_topics(timeout=3)
        self.admin.poll(0)
        return found

    def log_start(self, topic: Topic, partition: int) -> int:
        def answered() -> dict[int, int] | None:
            starts = self.offsets(topic, OffsetSpec.earliest())
            return starts if partition in starts else None

        return wait_for(f"the start of {topic.name}-{partition}", answered, timeout_s=DEADLINE_S,
                        poll_s=1)[partition]

    def write(self, topic: Topic) -> None:
        def on_delivery(number: int, error: object, message: Any) -> None:
            place = f"record {number} of {topic.name}-{message.partition()}"
            assert error is None, f"{place}: {error}"
            # librdkafka has no offset if it has inferred a success from that of a later batch.
            assert message.offset() in (number, None), f"{place} got offset {message.offset()}"
            acked[message.partition()] = max(acked[message.partition()], number + 1)

        acked, sent = self.acked[topic.name], 0
        producer = Producer(self.settings | {
            "enable.idempotence": True, "compression.type": topic.codec, "linger.ms": 100,
            "delivery.timeout.ms": DEADLINE_S * 1_000, "queue.buffering.max.messages": 0})
        while not self.writers.is_ending.wait(self.tick_s):
            due = topic.due(time.time())
            for partition, number in itertools.product(range(topic.partitions), range(sent, due)):
                key, value = topic.record(partition, number)
                producer.produce(topic.name, value, key, partition=partition,
                                 timestamp=topic.timestamp_ms(number),
                                 on_delivery=partial(on_delivery, number))
            sent = due
            producer.poll(0)
        assert producer.flush(DEADLINE_S) == 0 and acked == [sent] * topic.partitions, topic.name

    def follow(self, protocol: str, topics: list[Topic]) -> None:
        """Replaces its consumer after an error: librdkafka gives up on a failed OffsetFetch."""
        settings = self.settings | FETCHING | {
            "group.id": protocol, "group.protocol": protocol, "enable.auto.offset.store": False}
        while not self.readers.is_ending.is_set():
            with contextlib.closing(Consumer(settings)) as consumer:
                consumer.subscribe([it.name for it in topics])
                try:
                    while not self.readers.is_ending.is_set():
                        self.follow_once(consumer)
                except KafkaException as failure:
                    LOG.warning("the group %s got %s", protocol, failure)
                    self.events["replaced group members"] += 1

    def follow_once(self, consumer: Consumer) -> None:
        records = records_of(consumer.consume(1_000, 2 * TICK_S))
        for record in records:
            self.followed[record.topic()].add(record)
        if records:
            # This fails for partitions that a rebalance has revoked.
            with contextlib.suppress(KafkaException):
                consumer.store_offsets(offsets=ends_of(records))

    def share(self) -> None:
        with ShareConsumer(self.settings | {"group.id": SHARE_GROUP}) as member:
            member.subscribe([self.topics.events.name])
            while not self.readers.is_ending.wait(TICK_S / 2):
                try:
                    # The next poll accepts all records, also those that came with an error.
                    records = [it for it in member.poll(1) if not it.error()]
                    for record in records:
                        self.shares.add(record)
                    results = member.commit_sync(10) if records else {}
                except KafkaException as failure:
                    LOG.warning("the share group got %s", failure)
                    continue
                accepted = {place.partition for place, error in results.items() if error is None}
                for record in records:
                    if record.partition() in accepted:
                        self.shares.accept(record)

    def copy(self) -> None:
        """Runs one copier after another. Each resumes at the offsets that the last committed."""
        source = self.topics.events
        places = [TopicPartition(source.name, it) for it in range(source.partitions)]
        for generation in itertools.count():
            if self.readers.is_ending.is_set():
                return
            producer = Producer(self.settings | {
                "transactional.id": "copier", "compression.type": self.topics.copies.codec,
                "transaction.timeout.ms": DEADLINE_S * 1_000, "socket.timeout.ms": 10_000})
            consumer = Consumer(self.settings | FETCHING
                                | {"group.id": "copier", "enable.auto.commit": False})
            try:
                retried(producer.init_transactions)
                consumer.assign(places)
                self.run_copier(producer, consumer, aborts=generation % 2 == 0)
            except KafkaException as failure:
                LOG.warning("the copier got %s", failure)
                # A fault may abort a transaction, but nothing may fence the only copier.
                assert not failure.args[0].fatal(), f"the copier got {failure}"
                self.events["failed copiers"] += 1
            finally:
                consumer.close()
                producer.purge()

    def run_copier(self, producer: Producer, consumer: Consumer, aborts: bool) -> None:
        """The last transaction is aborted, or left open for the next copier to abort."""
        for left in reversed(range(TRANSACTIONS_PER_COPIER)):
            while not (records := records_of(consumer.consume(5_000, 1))):
                if self.readers.is_ending.is_set():
                    return
            producer.begin_transaction()
            for it in records:
                producer.produce(self.topics.copies.name, it.value(), it.key(),
                                 partition=it.partition(), timestamp=it.timestamp()[1])
            # librdkafka can hang here after a crash of the coordinator, and needs a restart then.
            producer.send_offsets_to_transaction(ends_of(records),
                                                 consumer.consumer_group_metadata(), 30)
            if left > 0:
                retried(producer.commit_transaction)
                self.events["commits"] += 1
        producer.flush(DEADLINE_S)
        if aborts:
            retried(producer.abort_transaction)
        self.events["aborts" if aborts else "abandoned transactions"] += 1

    def await_acks(self) -> None:
        """Waits until every partition has acknowledged a record that is written from now on."""
        now = time.time()
        self.cluster.until("the producers go on", lambda: all(
            min(self.acked[it.name]) > it.due(now) for it in self.topics.written()),
            lambda: self.acked)

    def await_readers(self) -> None:
        """Waits until every reader has all records that are acknowledged by now."""
        readers: list[Progress | Shares] = [*self.followed.values(), self.shares]
        goals = [list(self.acked[it.topic.name]) for it in readers]

        def behind() -> list[str]:
            return [f"{type(it).__name__} of {it.topic.name}: {it.next_numbers} of {goal}"
                    for it, goal in zip(readers, goals)
                    if any(at < end for at, end in zip(it.next_numbers, goal))]

        self.cluster.until("the readers catch up", lambda: not behind(), behind)
