"""A tiered topic gives the answers of an untiered one with the same records.

    tiered_alike.py THALWEG FOLDER

Both topics get two old parts, which the tiered one moves to a directory, and a recent part, which
stays on disk. Each reader then reads both, also after a restart and after deletions.
"""

import json
import os
import random
import signal
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaException, ShareConsumer, TopicPartition
from confluent_kafka.admin import ResourceType
from console_node import ConsoleNode
from harness import TIMEOUT_S, wait_for
from mirror_commands import Mirror
from mirror_sides import Side, assert_same_batches, eventually, list_offset, local_start

PLAIN, TIERED = TOPICS = "plain", "tiered"
PARTITIONS = (0, 1)
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
MINUTE_MS = 60_000
NOW_MS = time.time_ns() // 10**6
OLDEST_MS, OLD_MS = NOW_MS - 300 * MINUTE_MS, NOW_MS - 120 * MINUTE_MS
#: An object has at most `segment.bytes`, so each old part fills several.
COMMON = {"retention.ms": -1, "segment.bytes": 1 << 20}
TIERING = {"remote.storage.enable": "true", "local.retention.ms": str(30 * MINUTE_MS)}
EARLIEST, LATEST, LARGEST_TIMESTAMP = -2, -1, -3


def node_with_store(thalweg: str, folder: str) -> ConsoleNode:
    os.makedirs(f"{folder}/bucket")
    return ConsoleNode(thalweg, folder,
                       "--override", f"remote.log.storage.url=file://{folder}/bucket",
                       "--override", "log.retention.check.interval.ms=500",
                       "--override", "group.initial.rebalance.delay.ms=0")


def assert_alike(what: str, read: Callable[[str], Any]) -> None:
    plain, tiered = map(read, TOPICS)
    assert plain, f"{what}: there is nothing to compare"
    if plain != tiered:
        pairs = (it for it in zip(plain, tiered, strict=False) if it[0] != it[1])
        first = str(next(pairs, f"{len(plain)} and {len(tiered)} items"))
        raise AssertionError(f"{what} differs: {first[:2_000]}")


class Comparison:
    def __init__(self, node: ConsoleNode) -> None:
        self.node, self.side = node, Side(node.servers)
        self.random = random.Random(1)
        self.groups = 0

    def send(self, producer: Any, count: int, time_ms: int) -> None:
        """Writes the same records to both topics. Their timestamps are not in order."""
        for number in range(count):
            value = json.dumps({"n": number, "text": self.random.randbytes(1_000).hex()})
            stamp = time_ms + self.random.randrange(MINUTE_MS)
            for topic in TOPICS:
                producer.produce(topic, value, f"k{number % 7}", number % len(PARTITIONS),
                                 timestamp=stamp, headers={"h": str(number)})
        assert producer.flush(TIMEOUT_S) == 0

    def write(self, time_ms: int, count: int) -> list[int]:
        """Writes a part, and returns the end offsets. Its transactions overlap, and span objects.

        Markers have the broker's time, so an old part ends with plain records.
        """
        aborted, committed = self.side.transactional("a"), self.side.transactional("c")
        aborted.begin_transaction()
        for minute, codec in enumerate(CODECS):
            committed.begin_transaction()
            plain = self.side.producer({"compression.type": codec, "batch.size": 30_000})
            for producer in plain, aborted, committed:
                self.send(producer, count, time_ms + minute * MINUTE_MS)
            self.end_transaction(committed.commit_transaction)
        self.end_transaction(aborted.abort_transaction)
        self.send(self.side.producer(), count, time_ms)
        assert_alike("the end offsets", self.side.ends)
        return self.side.ends(TIERED)

    def end_transaction(self, end: Callable[[float], None]) -> None:
        """Waits for the markers, so that they have the same offsets in both topics."""
        wanted = [[it + 1 for it in self.side.ends(topic)] for topic in TOPICS]
        end(TIMEOUT_S)
        eventually("the markers", lambda: list(map(self.side.ends, TOPICS)) == wanted)

    def move_all(self) -> None:
        """Moves all records, although the markers among them are recent."""
        self.side.set_config(TIERED, "local.retention.ms", 1)
        ends = self.side.ends(TIERED)
        self.node.until("the records move", lambda: self.local_starts() == ends, self.local_starts)
        self.side.set_config(TIERED, "local.retention.ms", TIERING["local.retention.ms"])

    def local_starts(self) -> list[int]:
        return [local_start(self.side, TIERED, it) for it in PARTITIONS]

    def new_group(self) -> str:
        self.groups += 1
        return f"group-{self.groups}"

    def consumed(self, isolation: str, topic: str) -> list[object]:
        return [record for it in PARTITIONS for record in self.side.read(topic, it, isolation)]

    def shared(self, topic: str) -> list[object]:
        group = self.new_group()
        records: list[Any] = []
        count = len(self.consumed("read_committed", PLAIN))
        self.side.set_config(group, "share.auto.offset.reset", "earliest", ResourceType.GROUP)
        self.side.set_config(group, "share.isolation.level", "read_committed", ResourceType.GROUP)
        with ShareConsumer({**self.side.settings, "group.id": group}) as member:
            member.subscribe([topic])

            def has_all() -> bool:
                while polled := list(member.poll(0.2)):
                    assert not any(it.error() for it in polled), [it.error() for it in polled]
                    records.extend((it.partition(), it.offset(), it.value()) for it in polled)
                return len(records) >= count
            eventually(f"the share group has {count} records of {topic}", has_all)
        return sorted(records)

    def searched(self, topic: str) -> list[object]:
        times = [EARLIEST, LATEST, LARGEST_TIMESTAMP, 0, NOW_MS + 60 * MINUTE_MS]
        times += [start + it * 20_000 for start in (OLDEST_MS, OLD_MS) for it in range(18)]
        found = [(it, time_ms, list_offset(self.side, topic, time_ms, it))
                 for it in PARTITIONS for time_ms in times]
        assert not any(error for _, _, (error, *_) in found), found
        # A search may find a marker, whose time can differ between the topics.
        return [(it, time_ms, offset, min(stamp, NOW_MS))
                for it, time_ms, (_, stamp, offset, _) in found]

    def lag(self, topic: str) -> list[object]:
        """Returns the lag of a group in the bucket, by the command and by the broker's metric."""
        group = self.new_group()
        member = self.side.consumer(group)
        offsets = [TopicPartition(topic, it, start + 1)
                   for it, start in enumerate(self.side.starts(topic))]
        member.commit(offsets=offsets, asynchronous=False)
        member.close()
        described = json.loads(self.node.api(f"groups/{group}")[1])["offsets"]

        def measured() -> list[str]:
            lines = self.node.get("/metrics")[1].splitlines()
            return [it.split()[-1] for it in lines
                    if it.startswith("thalweg_group_lag_records") and f'"{group}"' in it]
        return [*(it["lag"] for it in described), *self.node.until("the lag", measured)]

    def browsed(self, query: dict[str, object], topic: str) -> list[object]:
        """Follows the console's cursors to the end. A page's partitions depend on the timing."""
        records: list[Any] = []
        cursor: dict[str, str] = {}
        while True:
            page = self.node.read(topic, **query, **cursor, limit=1_000, value_bytes=40)
            assert not page["unavailable_partitions"], page["unavailable_partitions"]
            records += page["records"]
            cursor = {"cursor": page["cursor"]}
            if page["is_complete"]:
                return sorted(records, key=lambda it: (it["partition"], int(it["offset"])))

    def printed(self, flags: list[str], topic: str) -> list[str]:
        return sorted(self.node.run("consume", topic, "--until-end", *flags).splitlines())

    def compare_readers(self) -> None:
        for isolation in "read_committed", "read_uncommitted":
            assert_alike(isolation, partial(self.consumed, isolation))
        assert_alike("the searches by time", self.searched)
        queries: list[dict[str, object]] = [
            {}, {"order": "desc"}, {"from": "last:700"}, {"from": f"time:{OLD_MS + MINUTE_MS}"},
            {"field": "n=3", "isolation": "read_uncommitted"}]
        for query in queries:
            assert_alike(f"the console with {query}", partial(self.browsed, query))
        for flags in ["--from-beginning"], ["--last", "700"]:
            assert_alike(f"consume {flags}", partial(self.printed, flags))

    def compare_groups(self) -> None:
        assert_alike("the share group", self.shared)
        assert_alike("the lag", self.lag)

    def check_sizes(self) -> None:
        """The console and `topic describe` show what the bucket has."""
        def described(topic: str) -> Any:
            return json.loads(self.node.api(f"topics/{topic}")[1])

        plain, tiered = map(described, TOPICS)
        objects = Path(self.node.folder, "bucket").glob("*/*/*.log")
        remote = [it["remote_bytes"] for it in tiered["partitions"]]
        assert (plain["is_tiered"], tiered["is_tiered"]) == (False, True)
        assert sum(remote) == sum(it.stat().st_size for it in objects), remote
        for whole, part in zip(plain["partitions"], tiered["partitions"], strict=True):
            assert whole["remote_bytes"] is None
            assert 0 < part["size_bytes"] < whole["size_bytes"] / 4, (part, whole)
        table = self.node.run("topic", "describe", TIERED).splitlines()
        assert table[1].endswith("remote bytes"), table
        assert [int(it.split()[-1]) for it in table[2:]] == remote, table

        def listed() -> list[object]:
            rows = json.loads(self.node.api("topics")[1])["rows"]
            return [it["remote_bytes"] for it in rows if it["name"] in TOPICS]

        wait_for("the list has the size", lambda: listed() == [None, sum(remote)], describe=listed)

    def await_starts(self, starts: list[int]) -> None:
        def found() -> list[list[int]]:
            return list(map(self.side.starts, TOPICS))
        wait_for(f"both topics start at {starts}", lambda: found() == [starts] * 2,
                 retried=(KafkaException,), check=self.node.assert_alive, describe=found)


def check_mirror(source: Comparison, target_node: ConsoleNode) -> None:
    """The copy is tiered and equal, follows a deletion, and keeps its own local limit."""
    side, target = source.side, Side(target_node.servers)
    mirror = Mirror(source.node.thalweg, target_node.folder, side.servers, target.servers)
    mirror.copy("--skip", "groups")
    assert TIERING.items() <= target.configs(TIERED).items()
    assert target.configs(PLAIN)["remote.storage.enable"] == "false"
    target.set_config(TIERED, "local.retention.ms", 1)
    target_node.until("the copy moves", lambda: local_start(target, TIERED) == side.ends(TIERED)[0])

    starts = side.starts(TIERED)
    for topic in TOPICS:
        side.delete_records(topic, starts[0] + 11)
    mirror.copy("--skip", "groups")

    assert target.configs(TIERED)["local.retention.ms"] == "1", "the mirror has reset the limit"
    for topic in TOPICS:
        assert target.starts(topic) == [starts[0] + 11, starts[1]], topic
        assert_same_batches(side, target, topic)
    mirror.succeeds("verify", "--skip", "groups")


def check_compacted_source(source: Comparison, target_node: ConsoleNode) -> None:
    """A tiered copy cannot follow its source into compaction, but follows its other configs."""
    side, target = source.side, Side(target_node.servers)
    mirror = Mirror(source.node.thalweg, target_node.folder, side.servers, target.servers,
                    ["--skip", "groups"], ["--topics", "state"])
    side.create("state", 1, TIERING)
    mirror.copy()
    source.node.run("config", "set", "--topic", "state", "remote.storage.enable=false",
                    "remote.log.delete.on.disable=true")
    source.node.run("config", "set", "--topic", "state", "cleanup.policy=compact", "segment.ms=7")

    output = mirror.fails("its tiered copy cannot be", "run", "--until-caught-up")

    configs = target.configs("state")
    assert "INVALID_CONFIG" not in output, output
    assert (configs["remote.storage.enable"], configs["segment.ms"]) == ("true", "7")
    target.delete("state")
    mirror.copy()
    assert target.configs("state")["cleanup.policy"] == "compact"


def check_outage(both: Comparison) -> None:
    """After a restart without its objects, the node's tools respond, and show what is unknown."""
    node, ends = both.node, both.side.ends(TIERED)
    bucket = Path(node.folder, "bucket")
    node.end([1], signal.SIGTERM)
    bucket.rename(away := bucket.with_name("away"))
    bucket.mkdir()
    node.start(1)
    node.await_ready()

    [described] = json.loads(node.run("topic", "describe", TIERED, "--output", "json"))
    shown = json.loads(node.api(f"topics/{TIERED}")[1])
    page = node.read(TIERED)
    node.run("group", "reset-offsets", "skipping", "--topic", TIERED, "--to-latest", "--execute")

    assert shown["is_tiered"]
    for partitions in described["partitions"], shown["partitions"]:
        figures = [(it["start_offset"], int(it["end_offset"]), it["remote_bytes"])
                   for it in partitions]
        assert figures == [(None, end, None) for end in ends], figures
    assert not page["is_complete"] and "object store" in str(page["unavailable_partitions"]), page
    assert both.side.committed("skipping") == {(TIERED, it): ends[it] for it in PARTITIONS}
    node.until("the status names the store", lambda: "store" in node.status_text(node.servers))
    away.rename(bucket)
    both.await_starts(both.side.starts(PLAIN))


def main(thalweg: str, folder: str) -> None:
    with node_with_store(thalweg, f"{folder}/source") as node:
        node.await_ready()
        both = Comparison(node)
        both.side.create(PLAIN, len(PARTITIONS), COMMON)
        both.side.create(TIERED, len(PARTITIONS), COMMON | TIERING)
        both.write(OLDEST_MS, 150)
        both.move_all()
        moved = both.write(OLD_MS, 150)
        both.move_all()
        both.write(NOW_MS - 6 * MINUTE_MS, 10)
        both.check_sizes()
        both.compare_readers()
        both.compare_groups()
        print("all readers agree", flush=True)

        # The offset is inside a batch of an object.
        for topic in TOPICS:
            both.side.delete_records(topic, 333)
        both.await_starts([333, 0])
        node.end([1], signal.SIGKILL)
        node.start(1)
        node.await_ready()
        both.compare_readers()
        both.compare_groups()
        assert both.local_starts() == moved, "the recent part has moved"
        print("they agree after DeleteRecords and a crash", flush=True)

        with node_with_store(thalweg, f"{folder}/target") as target:
            target.await_ready()
            check_mirror(both, target)
            check_compacted_source(both, target)
        print("the mirror's copies are equal", flush=True)

        check_outage(both)
        print("the tools respond while the store fails", flush=True)

        check_retention(both)
        print("retention deletes the same records", flush=True)


def check_retention(both: Comparison) -> None:
    """Retention deletes whole objects, so the expired records have objects of their own."""
    for topic in TOPICS:
        both.side.delete(topic)
        both.side.create(topic, len(PARTITIONS), COMMON | (TIERING if topic == TIERED else {}))
    producer = both.side.producer()
    both.send(producer, 1_500, OLDEST_MS)
    expired = both.side.ends(TIERED)
    both.move_all()
    both.send(producer, 1_500, OLD_MS)
    both.move_all()

    for topic in TOPICS:
        both.side.set_config(topic, "retention.ms", 200 * MINUTE_MS)

    both.await_starts(expired)
    assert_alike("the retained records", partial(both.consumed, "read_committed"))
    assert_alike("the searches by time", both.searched)


if __name__ == "__main__":
    main(*sys.argv[1:])
