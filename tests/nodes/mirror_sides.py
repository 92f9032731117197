"""Reads and writes either side of a mirror, without any of the mirror's code."""

import struct
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

from confluent_kafka import (
    Consumer,
    ConsumerGroupTopicPartitions,
    IsolationLevel,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
    OffsetSpec,
    ResourceType,
)
from harness import TIMEOUT_S, wait_for
from raw_client import Connection, array, compact_array, compact_string, frame, number_at, string

ANSWER_S = 5
#: On a busy machine, a JVM can take minutes until it works.
DEADLINE_S = 240


def eventually[T](what: str, condition: Callable[[], T | None]) -> T:
    """Returns the first true result. A broker's error counts as "not yet"."""
    return wait_for(what, condition, timeout_s=DEADLINE_S, retried=(KafkaException,))


class Record(NamedTuple):
    offset: int
    key: bytes | None
    value: bytes | None
    timestamp: tuple[int, int]
    headers: object

    @staticmethod
    def of(message: Message) -> Record:
        return Record(message.offset() or 0, message.key(), message.value(), message.timestamp(),
                      message.headers())


class Batch(NamedTuple):
    """A record batch without its leader epoch, which each cluster writes itself."""

    offset: int
    rest: bytes

    def codec(self) -> int:
        return self.rest[6] & 7

    def end(self) -> int:
        return self.offset + int(number_at(self.rest, 7, ">i")) + 1


class Side:
    """A cluster as librdkafka sees it. `security` has librdkafka's names."""

    def __init__(self, servers: str, security: Mapping[str, str] | None = None) -> None:
        self.servers = servers
        self.settings: dict[str, Any] = {"bootstrap.servers": servers, "log_level": 0,
                                         "reconnect.backoff.max.ms": 500, **(security or {})}
        self.admin = AdminClient(self.settings)

    def create(self, topic: str, partitions: int = 1,
               configs: Mapping[str, object] | None = None) -> None:
        config = {key: str(value) for key, value in (configs or {}).items()}
        wanted = NewTopic(topic, partitions, -1, config=config)
        # With ZooKeeper, a name is taken for a moment after its topic is no longer listed.
        eventually(f"{topic} is created",
                   lambda: self.admin.create_topics([wanted])[topic].result(TIMEOUT_S) is None)
        eventually(f"{topic} has leaders", lambda: len(self.ends(topic)) == partitions)

    def delete(self, topic: str) -> None:
        self.admin.delete_topics([topic], operation_timeout=TIMEOUT_S)[topic].result()
        eventually(f"{topic} is deleted", lambda: topic not in self.topics())

    def delete_records(self, topic: str, before: int) -> None:
        for deleted in self.admin.delete_records([TopicPartition(topic, 0, before)]).values():
            deleted.result(TIMEOUT_S)

    def topics(self) -> set[str]:
        return set(self.admin.list_topics(timeout=TIMEOUT_S).topics)

    def offsets(self, topic: str, which: Any) -> list[int]:
        """One for each partition, also in open transactions. None at all for an unknown topic."""
        # This also replaces the leaders that librdkafka has cached.
        listed = self.admin.list_topics(timeout=ANSWER_S).topics.get(topic)
        if listed is None or not listed.partitions:
            return []
        wanted = {TopicPartition(topic, it): which for it in listed.partitions}
        found = self.admin.list_offsets(wanted, request_timeout=ANSWER_S,
                                        isolation_level=IsolationLevel.READ_UNCOMMITTED)
        return [found[it].result().offset for it in sorted(found, key=lambda it: it.partition)]

    def starts(self, topic: str) -> list[int]:
        return self.offsets(topic, OffsetSpec.earliest())

    def ends(self, topic: str) -> list[int]:
        return self.offsets(topic, OffsetSpec.latest())

    def configs(self, name: str, kind: ResourceType = ResourceType.TOPIC) -> dict[str, str]:
        [found] = self.admin.describe_configs([ConfigResource(kind, name)]).values()
        return {key: entry.value for key, entry in found.result(TIMEOUT_S).items()}

    def set_config(self, name: str, key: str, value: object,
                   kind: ResourceType = ResourceType.TOPIC) -> None:
        entry = ConfigEntry(key, str(value), incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(kind, name, incremental_configs=[entry])
        self.admin.incremental_alter_configs([resource])[resource].result(TIMEOUT_S)

    def committed(self, group: str) -> dict[tuple[str, int], int]:
        found = self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])
        return {(it.topic, it.partition): it.offset
                for it in found[group].result(TIMEOUT_S).topic_partitions}

    def producer(self, settings: Mapping[str, object] | None = None) -> Producer:
        return Producer({**self.settings, "enable.idempotence": True, **(settings or {})})

    def transactional(self, name: str) -> Producer:
        producer = self.producer({"transactional.id": name, "transaction.timeout.ms": 600_000})
        producer.init_transactions(TIMEOUT_S)
        return producer

    def write(self, topic: str, values: Iterable[object], partition: int = 0,
              key: str | None = None, producer: Producer | None = None) -> list[int]:
        """Returns the offsets. None is a tombstone."""
        results: list[tuple[KafkaError | None, Any]] = []
        sender = self.producer() if producer is None else producer
        for value in values:
            encoded = value if value is None or isinstance(value, bytes) else str(value).encode()
            sender.produce(topic, encoded, key, partition,
                           on_delivery=lambda error, sent: results.append((error, sent.offset())))
        assert sender.flush(TIMEOUT_S) == 0, f"{topic} does not take records"
        assert not any(error for error, _ in results), f"{topic}: {results[-1]}"
        return [offset for _, offset in results]

    def consumer(self, group: str, settings: Mapping[str, object] | None = None) -> Consumer:
        return Consumer({**self.settings, "group.id": group, "enable.auto.commit": False,
                         "auto.offset.reset": "earliest", "fetch.wait.max.ms": 50,
                         **(settings or {})})

    def read(self, topic: str, partition: int = 0,
             isolation: str = "read_committed") -> list[Record]:
        """Returns the records from the log start to the last stable offset, or to the end."""
        reader = self.consumer("unused", {"enable.partition.eof": True, "check.crcs": True,
                                          "isolation.level": isolation})
        records: list[Record] = []
        try:
            reader.assign([TopicPartition(topic, partition, -2)])
            while (message := reader.poll(TIMEOUT_S)) is not None:
                if (error := message.error()) is not None:
                    assert error.code() == KafkaError._PARTITION_EOF, f"{topic}: {error}"
                    return records
                records.append(Record.of(message))
            raise AssertionError(f"{topic}-{partition}: no end after {len(records)} records")
        finally:
            reader.close()

    def values(self, topic: str, partition: int = 0) -> list[int]:
        return [int(it.value or b"") for it in self.read(topic, partition)]

    def consume(self, group: str, topic: str, count: int) -> list[tuple[int | None, int | None]]:
        """Joins a group, reads `count` records, commits and leaves. Returns their places."""
        member = self.consumer(group)
        places: list[tuple[int | None, int | None]] = []
        try:
            member.subscribe([topic])
            while len(places) < count:
                message = member.poll(TIMEOUT_S)
                assert message is not None, f"{group} got only {places}"
                assert message.error() is None, message.error()
                places.append((message.partition(), message.offset()))
            member.commit(asynchronous=False)
        finally:
            member.close()
        return places

    def batches(self, topic: str, partition: int, start: int, end: int) -> list[Batch]:
        """Returns the stored batches, with markers and aborted ones. It needs plaintext."""
        found: list[Batch] = []

        def fetch_more() -> bool:
            listed = self.admin.list_topics(timeout=ANSWER_S)
            leader = listed.brokers.get(listed.topics[topic].partitions[partition].leader)
            if leader is None:
                return False
            with Connection(leader.port) as link:
                while (offset := found[-1].end() if found else start) < end:
                    if not (more := fetch(link, topic, partition, offset)):
                        return False
                    found.extend(it for it in more if it.offset < end)
            return True
        eventually(f"{topic}-{partition} is read up to {end}", fetch_more)
        return found


def fetch(link: Connection, topic: str, partition: int, offset: int) -> list[Batch]:
    """Sends a Fetch of version 4 with read_uncommitted. An error gives no batches."""
    wanted = array([string(topic) + array([struct.pack(">iqi", partition, offset, 1 << 20)])])
    response = link.call(frame(1, 4, struct.pack(">iiiib", -1, 0, 0, 1 << 20, 0) + wanted))
    # The throttle time, the topic, and the partition up to its aborted transactions.
    at = 4 + 4 + 2 + len(topic) + 4 + 4 + 2 + 8 + 8
    at += 4 + 16 * max(0, number_at(response, at, ">i")) + 4
    batches = []
    while at + 12 <= len(response):
        base, length = struct.unpack_from(">qi", response, at)
        if at + 12 + length > len(response):
            break
        batches.append(Batch(base, bytes(response[at + 16:at + 12 + length])))
        at += 12 + length
    return batches


def list_offset(side: Side, topic: str, timestamp: int, partition: int = 0) -> tuple[int, ...]:
    """Sends a ListOffsets of version 11 to a single broker, for timestamps that librdkafka lacks.

    Returns the error, the timestamp, the offset and the leader epoch.
    """
    wanted = compact_array([struct.pack(">iiqb", partition, -1, timestamp, 0)])
    topics = compact_array([compact_string(topic) + wanted + b"\0"])
    request = frame(2, 11, struct.pack(">bib", 0, -1, 0) + topics + struct.pack(">ib", 30_000, 0))
    with Connection(int(side.servers.split(":")[1])) as link:
        # The header's tags, the throttle time, the topic and the partition's index come first.
        return struct.unpack_from(">hqqi", link.call(request), 1 + 4 + 2 + len(topic) + 1 + 4)


def local_start(side: Side, topic: str, partition: int = 0) -> int:
    """Returns the first offset that a single broker has on its disk."""
    return list_offset(side, topic, -4, partition)[2]


def await_copied(source: Side, target: Side, *topics: str) -> None:
    """Waits until the target has all that the source has now."""
    def await_topic(topic: str) -> None:
        wanted = eventually(f"the source has {topic}", lambda: source.ends(topic))

        def is_copied() -> bool:
            ends = target.ends(topic)
            return len(ends) == len(wanted) and all(map(int.__ge__, ends, wanted))
        eventually(f"{topic} is copied up to {wanted}", is_copied)
    for topic in topics:
        await_topic(topic)


def assert_same_batches(source: Side, target: Side, topic: str) -> int:
    """Checks that the target has each of the source's batches, byte for byte. Counts them."""
    starts = eventually(f"{topic} has starts", lambda: source.starts(topic))
    ends = eventually(f"{topic} has ends", lambda: source.ends(topic))
    count = 0
    for partition, (start, end) in enumerate(zip(starts, ends, strict=True)):
        ours, theirs = (side.batches(topic, partition, start, end) for side in (target, source))
        for one, other in zip(ours, theirs, strict=True):
            assert one == other, f"{topic}-{partition} differs at offset {other.offset}"
        count += len(ours)
    assert count > 0, f"{topic} has no batches to compare"
    return count
