"""What the mirror does in special cases, with one real Kafka broker as its source.

    mirror_cases.py THALWEG FOLDER JARS [--zookeeper | --kafka-3] [CASE...]

Each case has an empty Thalweg node as its target, and topics whose names begin with its own. With
--zookeeper, JARS has Kafka 2.4, and the cases that it supports are run. With --kafka-3, it has
Kafka 3.7, which allows everyone where no ACL is found.
"""

import argparse
import http.client
import os
import re
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from confluent_kafka import ShareConsumer
from confluent_kafka.admin import AclOperation, AclPermissionType, NewPartitions, ResourceType
from harness import TIMEOUT_S, SingleNode, free_ports
from kafka_nodes import Kafka, KafkaWithZooKeeper
from mirror_commands import Mirror
from mirror_secured import acl, grant
from mirror_sides import Side, assert_same_batches, await_copied, eventually

DAY_MS = 86_400_000
BROKER_SETTINGS = {"log.retention.hours": 30 * 24, "log.segment.delete.delay.ms": 100}
OPEN_WITHOUT_ACLS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true"}
COMPACTED_SOON = {"cleanup.policy": "compact", "segment.ms": 100, "delete.retention.ms": 500,
                  "min.cleanable.dirty.ratio": 0.001}
#: Random bytes, which no batch makes smaller.
FILLER = os.urandom(100_000)


class Case:
    """`topic` is the subject of the case, and `other` a topic that nothing should disturb."""

    def __init__(self, name: str, kafka: Kafka, node: SingleNode) -> None:
        self.kafka, self.node = kafka, node
        self.source, self.target = Side(kafka.servers), Side(node.servers)
        self.topic, self.other, self.group = f"{name}.topic", f"{name}.other", f"{name}.group"
        self.mirror = Mirror(node.thalweg, node.folder, kafka.servers, node.servers,
                             selection=["--topics", rf"{name}\..*"])

    def fill(self, count: int = 10, **configs: object) -> None:
        self.source.create(self.topic, configs={key.replace("_", "."): value
                                                for key, value in configs.items()})
        self.source.write(self.topic, range(count))

    def await_copy(self, topic: str | None = None) -> None:
        await_copied(self.source, self.target, topic or self.topic)

    def assert_equal(self, topic: str | None = None) -> None:
        self.await_copy(topic)
        assert_same_batches(self.source, self.target, topic or self.topic)

    def state(self) -> str:
        return self.target.configs(self.topic).get("mirror.state", "none")

    def assert_stops(self, reason: str, *flags: str) -> None:
        """Checks that the topic stops and stays as it is, and that a new topic is still copied."""
        before = self.target.read(self.topic) if self.target.ends(self.topic) else None
        with self.mirror.running(*flags) as process:
            process.await_output(f"{self.topic}.*{reason}")
            self.source.create(self.other)
            self.source.write(self.other, range(5))
            self.assert_equal(self.other)
            self.mirror.fails(reason, "status", "--check")
            self.mirror.fails(reason, "promote", self.topic, "--timeout", "1s")
        assert self.state() == "mirroring"
        assert before is None or self.target.read(self.topic) == before

    def restart_copy(self) -> None:
        self.mirror.succeeds("restart", self.topic, "--yes")
        self.mirror.copy()
        assert self.target.read(self.topic) == self.source.read(self.topic)
        self.mirror.succeeds("verify", self.topic)

    def compact_until(self, what: str, condition: Callable[[set[bytes | None]], bool]) -> None:
        """Writes other keys until the keys on the source satisfy the condition."""
        producer = self.source.producer()

        def is_done() -> bool:
            self.source.write(self.topic, [0], key="filler", producer=producer)
            return condition({it.key for it in self.source.read(self.topic)})
        eventually(what, is_done)


def cutover(case: Case) -> None:
    """a cutover is refused while something could be lost, and later writes are reported"""
    source, target, mirror, topic = case.source, case.target, case.mirror, case.topic
    case.fill(message_timestamp_type="LogAppendTime")
    producer = source.transactional(topic)
    producer.begin_transaction()
    source.write(topic, range(100, 105), producer=producer)
    producer.abort_transaction(TIMEOUT_S)
    source.consume(case.group, topic, 4)
    mirror.succeeds("check")
    assert topic not in target.topics(), "`check` has changed the target"
    mirror.copy()
    source.write(topic, range(10, 15))
    before = source.topics(), source.configs(topic), source.committed(case.group)

    mirror.fails(topic, "status", "--check")
    mirror.fails("must copy the rest", "promote", topic, "--timeout", "1s")
    with mirror.running() as process:
        producer.begin_transaction()
        source.write(topic, range(15, 20), producer=producer)
        case.await_copy()
        assert target.values(topic) == list(range(15)), "an open transaction is visible"
        mirror.fails("transaction", "promote", topic, "--timeout", "1s")
        assert case.state() == "mirroring"
        producer.commit_transaction(TIMEOUT_S)
        mirror.succeeds("move-group", case.group)
        mirror.succeeds("promote", topic)

        case.assert_equal()
        assert target.values(topic) == list(range(20))
        assert target.consume(case.group, topic, 1) == [(0, 4)]
        assert (source.topics(), source.configs(topic), source.committed(case.group)) == before
        source.write(topic, [999])
        process.await_output(f"{topic}.*the promoted topic lacks")
    assert target.values(topic) == list(range(20))
    assert target.committed(case.group) == {(topic, 0): 5}, "a moved group was overwritten"


def growth(case: Case) -> None:
    """new topics and partitions are copied, and a deletion is only reported"""
    case.fill()
    with case.mirror.running() as process:
        case.assert_equal()

        case.source.create(case.other, 2)
        [added] = case.source.admin.create_partitions([NewPartitions(case.topic, 3)]).values()
        added.result(TIMEOUT_S)
        eventually("there are 3 partitions", lambda: len(case.source.ends(case.topic)) == 3)
        case.source.write(case.topic, range(5), partition=2)
        case.source.write(case.other, range(5), partition=1)
        case.assert_equal()
        case.assert_equal(case.other)

        case.source.delete_records(case.topic, 7)
        eventually("the log start follows", lambda: case.target.starts(case.topic) == [7, 0, 0])
        case.source.delete(case.other)
        process.await_output(f"{case.other}.*the source has deleted it")
    assert case.target.values(case.other, 1) == list(range(5))


def configs(case: Case) -> None:
    """effective configs are copied and followed, but not those of flushing"""
    case.fill(flush_messages=1000, flush_ms=1000, max_message_bytes=2_000_000)
    case.target.create("plain")
    default = case.target.configs("plain")
    with case.mirror.running():
        case.await_copy()
        copied = case.target.configs(case.topic)
        case.source.set_config(case.topic, "segment.ms", 10**12)
        eventually("a change follows",
                   lambda: case.target.configs(case.topic)["segment.ms"] == str(10**12))

    assert copied["retention.ms"] == "-1"
    assert copied["max.message.bytes"] == "2000000"
    for key in ("flush.messages", "flush.ms"):
        assert copied[key] == default[key] != "1000", (key, copied[key])
    case.mirror.succeeds("verify", case.topic)
    case.target.set_config(case.topic, "retention.ms", DAY_MS)
    case.mirror.fails("retention.ms", "verify", case.topic)
    case.mirror.succeeds("promote", case.topic)
    promoted = case.target.configs(case.topic)
    assert promoted["retention.ms"] == str(30 * DAY_MS) != default["retention.ms"]


def old_configs(case: Case) -> None:
    """a value that only Kafka 3 accepts, and a quota by IP address, are only warnings"""
    case.fill(segment_bytes=1_000_000)
    subprocess.run(case.kafka.program(
        "kafka.admin.ConfigCommand", "--bootstrap-server", case.kafka.servers, "--alter",
        "--ip-defaults", "--add-config", "connection_creation_rate=1000"),
        check=True, timeout=TIMEOUT_S)

    # This Kafka has an authorizer, unlike the target.
    case.mirror.fails("the target has no authorizer", "check")
    output = case.mirror.succeeds("check", "--skip", "acls")
    case.mirror.copy("--skip", "acls")

    assert "segment.bytes=1000000 becomes" in output and "by IP address" in output, output
    case.mirror.succeeds("status", "--check")
    case.mirror.succeeds("verify", "--skip", "acls")


def hidden(case: Case) -> None:
    """a topic that an ACL hides is named, and the manual's grant locks nobody out"""
    case.fill()
    case.source.create(case.other)
    grant(case.source, acl("billing", AclOperation.ALL, ResourceType.TOPIC, case.other))

    for verb, *words in (["check"], ["run", "--until-caught-up"], ["verify"], ["promote", "--all"]):
        case.mirror.fails(f"hides {case.other}", verb, *words, "--skip", "acls")
    grant(case.source, *(acl("ANONYMOUS", it, ResourceType.TOPIC, case.other)
                         for it in (AclOperation.READ, AclOperation.DESCRIBE_CONFIGS)))

    assert case.source.write(case.topic, [10]) == [10]
    case.mirror.copy("--skip", "acls")
    assert f"{case.other}: equal" in case.mirror.succeeds("verify", "--skip", "acls")


def undescribed(case: Case) -> None:
    """without Describe on the cluster, `check` gets a denial for the users, and no timeout"""
    case.fill()
    cluster = ResourceType.BROKER, "kafka-cluster"
    grant(case.source, acl("ANONYMOUS", AclOperation.ALL, *cluster))
    denial = acl("ANONYMOUS", AclOperation.DESCRIBE, *cluster, permission=AclPermissionType.DENY)
    case.source.admin.create_acls([denial])[denial].result(TIMEOUT_S)
    eventually("the denial is in force",
               lambda: case.mirror.attempt("check", "--skip", "acls")[0] == 1)

    output = case.mirror.fails("users of the source failed with CLUSTER_AUTHORIZATION", "check")

    assert "topics may be hidden" in output and "to list all groups" in output, output


def expired(case: Case) -> None:
    """An offset that a group loses on the source is deleted on the target"""
    case.source.create(case.topic, 2)
    for partition in range(2):
        case.source.write(case.topic, range(3), partition)
    case.source.consume(case.group, case.topic, 6)
    kept = {(case.topic, 1): 3}
    with case.mirror.running():
        eventually("the offsets are copied",
                   lambda: case.target.committed(case.group) == {(case.topic, 0): 3, **kept})
        line = case.kafka.program("org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
                                  "--bootstrap-server", case.kafka.servers, "--delete-offsets",
                                  "--group", case.group, "--topic", f"{case.topic}:0")
        subprocess.run(line, check=True, timeout=TIMEOUT_S)
        case.mirror.succeeds("verify")
        assert case.target.committed(case.group) == kept
        case.mirror.await_no_lag()


def gaps(case: Case) -> None:
    """a compacted topic keeps the offsets of its records, and can be promoted"""
    # Kafka 2.4 dates a tombstone by its segment, which every round of compaction renews.
    case.source.create(case.topic, configs={**COMPACTED_SOON, "delete.retention.ms": 0})
    for key in ("deleted", "kept", "updated", "updated"):
        case.source.write(case.topic, range(3), key=key)
    case.source.write(case.topic, [None], key="deleted")
    case.compact_until("a key is deleted", lambda keys: b"deleted" not in keys)

    with case.mirror.running():
        case.mirror.await_no_lag()
        case.mirror.succeeds("promote", case.topic)

    kept = [(it.offset, it.key) for it in case.target.read(case.topic) if it.key != b"filler"]
    assert kept == [(5, b"kept"), (11, b"updated")], kept
    assert case.target.write(case.topic, [1], key="new") == case.source.ends(case.topic)


def tombstone(case: Case) -> None:
    """a tombstone that was missed during a pause beyond delete.retention.ms stops the topic"""
    case.source.create(case.topic, configs=COMPACTED_SOON)
    for key in ("deleted", "kept"):
        case.source.write(case.topic, [1], key=key)
    with case.mirror.running() as process:
        case.await_copy()
        # A fetch that it has already sent would still bring the next record.
        process.process.send_signal(signal.SIGSTOP)
        case.source.write(case.topic, [0], key="filler")
        case.source.write(case.topic, [None], key="deleted")
        case.compact_until("the tombstone is gone", lambda keys: b"deleted" not in keys)
        process.process.send_signal(signal.SIGCONT)

        case.mirror.fails("tombstone", "promote", case.topic)
        assert case.state() == "mirroring"
        assert b"deleted" in {it.key for it in case.target.read(case.topic)}
        assert case.mirror.attempt("verify", case.topic)[0] == 1

    case.mirror.succeeds("restart", case.topic, "--yes")
    with case.mirror.running():
        case.mirror.await_no_lag()
        case.mirror.succeeds("promote", case.topic)
    assert {it.key for it in case.target.read(case.topic)} == {b"kept", b"filler"}


def recreated(case: Case) -> None:
    """a topic that was created again stops, although it has grown beyond its copy"""
    case.fill()
    case.mirror.copy()
    case.source.delete(case.topic)
    case.source.create(case.topic)
    case.source.write(case.topic, range(100, 110))
    case.source.write(case.topic, range(110, 120))

    case.assert_stops("created again")
    case.restart_copy()


def oversized(case: Case) -> None:
    """a batch that the target cannot store stops its topic at that offset"""
    case.fill(max_message_bytes=40 << 20)
    case.mirror.copy()
    # The target has segments of 16 MiB.
    producer = case.source.producer({"message.max.bytes": 40 << 20})
    case.source.write(case.topic, [FILLER * 200, 11], producer=producer)

    case.assert_stops("the batch at offset 10")


def old_format(case: Case) -> None:
    """messages of magic 1 stop their topic, and the manual's remedy keeps a compacted one"""
    source, topic = case.source, case.topic
    source.create(topic, configs={"message.format.version": "0.10.2", "cleanup.policy": "compact"})
    source.write(topic, [7], key="a", producer=source.producer({"enable.idempotence": False}))

    case.assert_stops("format from before")

    remedy = {"message.format.version": "2.4", "retention.ms": -1,
              "cleanup.policy": "compact,delete"}
    for key, value in remedy.items():
        source.set_config(topic, key, value)

    def is_deletable() -> bool:
        source.delete_records(topic, 0)
        return True
    eventually("the configs are in force", is_deletable)
    source.write(topic, [7], key="a")
    source.delete_records(topic, 1)
    case.mirror.copy()
    assert case.target.values(topic) == [7]


def rate(case: Case) -> None:
    """--rate limits the copy"""
    case.source.create(case.topic)
    producer = case.source.producer({"batch.size": len(FILLER)})
    case.source.write(case.topic, [FILLER] * 150, producer=producer)

    began = time.monotonic()
    output = case.mirror.copy("--rate", "1MiB")
    seconds = time.monotonic() - began

    case.assert_equal()
    # It may send the first two seconds' worth at once.
    assert seconds > 150 * len(FILLER) / 2**20 - 2, f"it took only {seconds:.1f} s"
    assert re.search(r"about .* left", output), f"no time left is shown: {output}"


def metrics(case: Case) -> None:
    """the metrics are those of the reference, and show the lag"""
    [port] = free_ports(1)

    def page() -> str:
        try:
            with closing(http.client.HTTPConnection("127.0.0.1", port, TIMEOUT_S)) as link:
                link.request("GET", "/metrics")
                return link.getresponse().read().decode()
        except ConnectionError:
            return ""

    def lags() -> list[int]:
        sample = rf'(?m)^thalweg_mirror_lag_offsets{{topic="{case.topic}"}} (\d+)$'
        return list(map(int, re.findall(sample, page())))

    case.fill()
    with case.mirror.running("--metrics", f"127.0.0.1:{port}"):
        eventually("the lag is 0", lambda: lags() == [0])
        served = set(re.findall(r"(?m)^# TYPE (\S+)", page()))
        case.node.processes[1].send_signal(signal.SIGSTOP)
        case.source.write(case.topic, range(7))
        eventually("a lag of 0 is no longer shown", lambda: page() and lags() in ([7], []))
        case.node.processes[1].send_signal(signal.SIGCONT)
        eventually("the lag is 0 again", lambda: lags() == [0])
    reference = Path("src/docs/metrics.md").read_text(encoding="utf-8")
    assert served == set(re.findall(r"`(thalweg_mirror_\w+)", reference)), served


def backup(case: Case) -> None:
    """--keep keeps what the source deletes, and stops if that was not copied"""
    case.fill(retention_ms=DAY_MS)
    with case.mirror.running("--keep"):
        case.await_copy()
        case.source.delete_records(case.topic, 8)
        case.source.write(case.topic, range(10, 20))
        case.await_copy()
    assert case.target.values(case.topic) == list(range(20))
    kept = case.target.configs(case.topic)
    assert (kept["retention.ms"], kept["retention.bytes"]) == ("-1", "-1"), kept

    case.source.write(case.topic, range(20, 30))
    case.source.delete_records(case.topic, 25)

    case.assert_stops("deleted", "--keep")


def back(case: Case) -> None:
    """plain batches and a group return to Kafka at their offsets, and transactions are refused"""
    source, target, mirror, topic = case.source, case.target, case.mirror, case.topic
    case.fill()
    source.create(case.other)
    source.consume(case.group, topic, 4)
    with mirror.running():
        await_copied(source, target, topic, case.other)
        mirror.succeeds("move-group", case.group)
        mirror.succeeds("promote", "--all")
    target.write(topic, range(10, 500), producer=target.producer({"compression.type": "zstd"}))
    target.write(topic, range(500, 510), key="key")
    target.consume(case.group, topic, 100)
    # Kafka does not have the group's next record yet.
    mirror.fails("must copy the rest", "move-group", case.group, "--back", "--timeout", "2s")

    mirror.copy("--back")
    mirror.succeeds("move-group", case.group, "--back")

    assert source.read(topic) == target.read(topic)
    assert source.batches(topic, 0, 10, 500)[0].codec() == 4
    assert source.consume(case.group, topic, 1) == [(0, 104)]

    producer = target.transactional(case.other)
    producer.begin_transaction()
    target.write(case.other, range(5), producer=producer)
    producer.abort_transaction(TIMEOUT_S)
    mirror.fails(f"{case.other}.*transaction", "run", "--back", "--until-caught-up")
    assert source.ends(case.other) == [0], "records of an aborted transaction were produced"


def share_offsets(side: Side, case: Case, last: int) -> list[int | None]:
    """Accepts records up to this offset as a member of the share group. Returns their offsets."""
    offsets: list[int | None] = []
    with ShareConsumer({**side.settings, "group.id": case.group}) as member:
        member.subscribe([case.topic])

        def has_last() -> bool:
            offsets.extend(it.offset() for it in member.poll(0.5) if it.error() is None)
            return last in offsets
        eventually(f"offset {last} is delivered", has_last)
        assert not any(member.commit_sync(TIMEOUT_S).values())
    return offsets


def shares(case: Case) -> None:
    """a share group goes on at its start offset"""
    case.fill(50)
    case.source.set_config(case.group, "share.auto.offset.reset", "earliest", ResourceType.GROUP)
    assert share_offsets(case.source, case, 49) == list(range(50))
    case.source.write(case.topic, range(50, 100))
    assert share_offsets(case.source, case, 99) == list(range(50, 100))
    case.source.write(case.topic, range(100, 150))

    with case.mirror.running():
        case.await_copy()
        case.mirror.succeeds("move-group", case.group)
        case.mirror.succeeds("promote", case.topic)

    copied = case.target.configs(case.group, ResourceType.GROUP)
    assert copied["share.auto.offset.reset"] == "earliest", copied
    # Kafka stores the start offset from before the latest acknowledgement.
    offsets = share_offsets(case.target, case, 149)
    assert offsets in (list(range(50, 150)), list(range(100, 150))), offsets


def truncated(case: Case) -> None:
    """a source that has lost unflushed records, and has reused their offsets, stops the topic"""
    case.fill()
    segment = Path(case.kafka.data(1), f"{case.topic}-0", f"{0:020}.log")
    size = segment.stat().st_size
    case.source.write(case.topic, range(10, 20))
    case.mirror.copy()

    case.kafka.end([1], signal.SIGKILL)
    os.truncate(segment, size)
    case.kafka.start(1)
    eventually("Kafka has lost the records", lambda: case.source.ends(case.topic) == [10])
    case.source.write(case.topic, range(100, 110))
    case.source.write(case.topic, range(110, 120))

    case.assert_stops("truncated")
    case.restart_copy()


def sources(case: Case) -> None:
    """a forced promotion of all topics is refused if they are copies of several clusters"""
    case.fill()
    case.mirror.copy()
    folder = f"{case.node.folder}/second"
    os.mkdir(folder)
    with SingleNode(case.node.thalweg, folder) as second:
        second.await_ready()
        Side(second.servers).create(case.other)
        Mirror(second.thalweg, folder, second.servers, case.node.servers).copy("--keep")

    case.mirror.fails("several sources", "promote", "--all", "--force")
    case.mirror.succeeds("promote", case.other, "--force")

    assert case.state() == "mirroring"


def standby(case: Case) -> None:
    """a standby is promoted without its source, and aborts the transaction that was open"""
    source, target, mirror, topic = case.source, case.target, case.mirror, case.topic
    case.fill()
    source.consume(case.group, topic, 4)
    producer = source.transactional(topic)
    producer.begin_transaction()
    source.write(topic, range(100, 105), producer=producer)
    with mirror.running():
        case.await_copy()
        eventually("the offset follows", lambda: target.committed(case.group) == {(topic, 0): 4})
        case.kafka.end([1], signal.SIGKILL)
        mirror.fails("lag is unknown", "status", "--check")
        mirror.fails("no broker", "promote", topic, "--timeout", "2s")
        assert case.state() == "mirroring"

        output = mirror.succeeds("promote", "--all", "--force", has_source=False)

    assert "may be missing" in output and "aborted (1 in all" in output, output
    # The marker of the abort takes offset 15.
    assert target.write(topic, [10]) == [16]
    assert target.values(topic) == list(range(11))
    assert target.consume(case.group, topic, 1) == [(0, 4)]


#: The last one leaves Kafka dead.
CASES = [cutover, growth, configs, gaps, tombstone, recreated, oversized, rate, metrics, backup,
         back, shares, expired, truncated, sources, standby]
OLD_CASES = [cutover, growth, configs, gaps, recreated, old_format, back, truncated, standby]
KAFKA_3_CASES = [old_configs, hidden, undescribed]


def main() -> None:
    parser = argparse.ArgumentParser()
    for name in ("thalweg", "folder", "jars"):
        parser.add_argument(name)
    parser.add_argument("--zookeeper", action="store_true")
    parser.add_argument("--kafka-3", action="store_true")
    parser.add_argument("only", nargs="*", metavar="CASE")
    given = parser.parse_intermixed_args()
    kind, cases = (KafkaWithZooKeeper, OLD_CASES) if given.zookeeper else (Kafka, CASES)
    settings: dict[str, object] = {**BROKER_SETTINGS}
    if given.kafka_3:
        cases = KAFKA_3_CASES
        settings.update(OPEN_WITHOUT_ACLS)
    by_name = {it.__name__: it for it in cases}
    with kind(given.thalweg, f"{given.folder}/kafka", 1, given.jars, settings) as kafka:
        for name in given.only or by_name:
            began, folder = time.monotonic(), f"{given.folder}/{name}"
            os.mkdir(folder)
            with SingleNode(given.thalweg, folder) as node:
                node.await_ready()
                by_name[name](Case(name, kafka, node))
            print(f"{by_name[name].__doc__} ({time.monotonic() - began:.0f} s)", flush=True)


if __name__ == "__main__":
    main()
