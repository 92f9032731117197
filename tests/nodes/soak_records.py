"""The soak's topics and records, and the rules by which readers judge them.

A record's key, value and timestamp follow from its number, so no check needs a list of records.
"""

import math
import random
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from tiered_harness import TIERED_TOPIC

#: No record may leave a disk sooner. A producer's retry that took longer could be a duplicate.
MIN_AGE_S = 30
NOISE = random.Random(0).randbytes(1 << 20)


@dataclass
class Topic:
    name: str
    codec: str
    partitions: int
    #: Records per second in each partition.
    rate: int
    #: The bytes of a value that cannot be compressed.
    noise_bytes: int
    #: The age from which a record may be deleted, or None for never.
    kept_s: float | None
    configs: dict[str, str]
    #: Whether markers and aborted records lie between the records. Else numbers are offsets.
    is_transactional: bool = False
    #: Records before this number have no `noise_bytes`.
    noisy_from: float = 0
    #: The time of record 0.
    began: float = field(default_factory=time.time)

    def timestamp_ms(self, number: int) -> int:
        return int((self.began + number / self.rate) * 1_000)

    def due(self, now: float) -> int:
        """Returns how many records each partition should have got by now."""
        return int((now - self.began) * self.rate)

    def record(self, partition: int, number: int) -> tuple[bytes, bytes | None]:
        size = self.noise_bytes if number >= self.noisy_from else 0
        start = (number * 7_919 + partition * 104_729) % (len(NOISE) - size)
        return b"%d" % number, b"%d " % partition + NOISE[start:start + size] + bytes(size // 4)

    def assert_intact(self, message: Any, number: int) -> None:
        place = f"{self.name}-{message.partition()} at offset {message.offset()}"
        key, value = self.record(message.partition(), number)
        assert message.key() == key, f"{place} has the key {message.key()}, and not {key!r}"
        assert message.value() == value, f"{place} has another value"
        assert message.timestamp()[1] == self.timestamp_ms(number), f"{place} has another time"

    def assert_expired(self, partition: int, number: int) -> None:
        age_s = time.time() - self.timestamp_ms(number) / 1_000
        assert self.kept_s is not None and age_s >= self.kept_s, (
            f"record {number} of {self.name}-{partition} is gone at the age of {age_s:.1f} s")


class CompactedTopic(Topic):
    """Each hundred records write ten new keys, delete ten older ones, and rewrite lasting ones."""

    def record(self, partition: int, number: int) -> tuple[bytes, bytes | None]:
        hundred, rest = divmod(number, 100)
        value = super().record(partition, number)[1]
        if rest < 80:
            return b"passing-%d-%d" % (hundred, rest % 10), value
        if rest < 90:
            return b"passing-%d-%d" % (hundred - 5, rest % 10), None
        return b"lasting-%d-%d" % (hundred % 20, rest % 10), value


@dataclass(frozen=True)
class Topics:
    #: Most of the bytes. Only the disk mark deletes them.
    metrics: Topic
    #: Tiered. The copier and the share group read it too.
    events: Topic
    #: Tiered, and written by the copier.
    copies: Topic
    #: Kept for ever, so the mark must spare it.
    ledger: Topic
    accounts: CompactedTopic

    def written(self) -> list[Topic]:
        return [self.metrics, self.events, self.ledger, self.accounts]

    def all(self) -> list[Topic]:
        return [*self.written(), self.copies]


def plan_topics(retention_s: int) -> Topics:
    tiered = TIERED_TOPIC | {"local.retention.ms": f"{MIN_AGE_S}000", "segment.ms": "10000",
                             "retention.ms": f"{retention_s}000"}
    compacted = {"cleanup.policy": "compact", "segment.ms": "10000",
                 "min.cleanable.dirty.ratio": "0.1", "delete.retention.ms": "60000"}
    events = Topic("events", "lz4", 4, 20, 500, retention_s, tiered)
    return Topics(
        metrics=Topic("metrics", "zstd", 8, 28, 8_000, MIN_AGE_S, {}, noisy_from=math.inf),
        events=events,
        copies=Topic("copies", "snappy", events.partitions, events.rate, events.noise_bytes,
                     retention_s, tiered, is_transactional=True, began=events.began),
        ledger=Topic("ledger", "gzip", 4, 2, 40, None, {"retention.ms": "-1"}),
        accounts=CompactedTopic("accounts", "zstd", 4, 20, 100, None, compacted))


class Progress:
    """Checks that a reader gets each record of a topic once and in order, unless it has expired."""

    def __init__(self, topic: Topic, log_start: Callable[[Topic, int], int]) -> None:
        self.topic, self.log_start = topic, log_start
        self.next_numbers = [0] * topic.partitions
        self.next_offsets = [0] * topic.partitions
        self.read = self.expired = 0

    def add(self, message: Any) -> None:
        partition, offset, number = message.partition(), message.offset(), int(message.key())
        place = f"{self.topic.name}-{partition} has record {number} at offset {offset}"
        self.topic.assert_intact(message, number)
        assert self.topic.is_transactional or number == offset, place
        # A group resumes at its committed offset after a rebalance.
        if offset < self.next_offsets[partition]:
            return
        expected = self.next_numbers[partition]
        assert number >= expected, f"{place}, which is a duplicate: {expected} is next"
        if number > expected:
            self.topic.assert_expired(partition, number - 1)
            # Old age excuses no gap in the middle of a log.
            start = self.log_start(self.topic, partition)
            needed = self.next_offsets[partition] + number - expected
            assert start >= needed, f"{place} instead of {expected}, but starts at {start}"
            self.expired += number - expected
        self.next_numbers[partition], self.next_offsets[partition] = number + 1, offset + 1
        self.read += 1


class Shares:
    """Checks that a share group gets each record, and none again that it has accepted."""

    UNSEEN, DELIVERED, ACCEPTED = range(3)

    def __init__(self, topic: Topic) -> None:
        self.topic = topic
        #: One byte for each offset: 300 kB an hour.
        self.states = [bytearray() for _ in range(topic.partitions)]
        self.read = self.repeated = 0

    def add(self, message: Any) -> None:
        states, offset = self.states[message.partition()], message.offset()
        self.topic.assert_intact(message, offset)
        states.extend(bytes(max(0, offset + 1 - len(states))))
        assert states[offset] != self.ACCEPTED, (
            f"the share group got offset {offset} of {self.topic.name}-{message.partition()} "
            "again after it had accepted it")
        self.read += states[offset] == self.UNSEEN
        self.repeated += states[offset] == self.DELIVERED
        states[offset] = self.DELIVERED

    def accept(self, message: Any) -> None:
        self.states[message.partition()][message.offset()] = self.ACCEPTED

    @property
    def next_numbers(self) -> list[int]:
        return [(it + bytes([self.UNSEEN])).index(self.UNSEEN) for it in self.states]
