"""What must hold at the end of the soak. Each check returns its lines for the summary."""

import contextlib
import json
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from confluent_kafka.admin import OffsetSpec
from harness import wait_for
from soak_cluster import DEADLINE_S, MARK_PERCENT, VOLUME_BYTES, Json, SoakCluster
from soak_faults import Faults
from soak_load import FETCHING, Load
from soak_records import Progress, Topic
from soak_watch import COUNTERS, MIB, Watch, levels

#: By how much a figure may rise between the second and the last quarter of the run.
GROWTH_MAX = {"memory_mib": 24, "open_files": 12, "disk_percent": 8}
#: A node keeps the buffers of its largest burst, such as a catch-up. In a shorter run the first of
#: these may follow the second quarter, so memory may rise by twice as much.
WARM_RUN_S = 1_200
#: A disk may stay a tenth below its mark, and it changes by whole files of 3 %.
MARK_MARGIN_PERCENT = 13
#: Spare files and dead bytes take about 40 % of the space below the mark.
RECORDS_SHARE_MIN = 1 / 3


def read_from_start(load: Load, topic: Topic, add: Callable[[Any], None],
                    next_numbers: list[int]) -> None:
    """Reads until `next_numbers`, which `add` advances, cover all that is acknowledged by now."""
    goals = list(load.acked[topic.name])
    consumer = Consumer(load.settings | FETCHING | {
        "group.id": "unused", "enable.auto.commit": False, "fetch.min.bytes": 1})

    def has_all() -> bool:
        for record in consumer.consume(1_000, 0.2):
            assert not record.error(), record.error()
            add(record)
        return all(at >= goal for at, goal in zip(next_numbers, goals))

    with contextlib.closing(consumer):
        consumer.assign([TopicPartition(topic.name, it, OFFSET_BEGINNING)
                         for it in range(topic.partitions)])
        wait_for(f"{topic.name} is read", has_all, timeout_s=DEADLINE_S, poll_s=0,
                 check=load.cluster.check, describe=lambda: f"{next_numbers} of {goals}")


def check_retained(load: Load) -> Iterator[str]:
    """The producers still run, so that retention cannot leave this check without records."""
    for topic in (it.topic for it in load.followed.values()):
        progress = Progress(topic, load.log_start)
        read_from_start(load, topic, progress.add, progress.next_numbers)
        if topic.kept_s is not None:
            assert progress.read >= topic.kept_s * topic.rate * topic.partitions / 2, topic.name
            assert progress.expired > 0, f"retention has deleted nothing of {topic.name}"
        yield f"{topic.name}: {progress.read} records read again once, {progress.expired} expired"


def check_compacted(load: Load) -> Iterator[str]:
    """The producers have ended, so that each key has a final value."""
    topic = load.topics.accounts
    ends, next_numbers, offsets = load.acked[topic.name], [0] * topic.partitions, 0
    found: dict[tuple[int, bytes], bytes] = {}
    expected: dict[tuple[int, bytes], bytes] = {}

    def apply(table: dict[tuple[int, bytes], bytes], partition: int, number: int) -> None:
        key, value = topic.record(partition, number)
        table.pop((partition, key), None)
        if value is not None:
            table[partition, key] = value

    def add(record: Any) -> None:
        nonlocal offsets
        topic.assert_intact(record, record.offset())
        assert record.offset() >= next_numbers[record.partition()], f"{topic.name} is out of order"
        next_numbers[record.partition()] = record.offset() + 1
        apply(found, record.partition(), record.offset())
        offsets += 1

    read_from_start(load, topic, add, next_numbers)
    for partition, end in enumerate(ends):
        for number in range(end):
            apply(expected, partition, number)
    wrong = {key for key, _ in found.items() ^ expected.items()}
    assert not wrong, f"these keys of {topic.name} are lost, stale or back: {sorted(wrong)[:20]}"
    assert offsets < sum(ends) / 2, f"compaction has left {offsets} of {sum(ends)} records"
    yield f"{topic.name}: {len(found)} keys are right, in {offsets} of {sum(ends)} records"


def ends_as_acknowledged(load: Load, topic: Topic) -> bool:
    return load.offsets(topic, OffsetSpec.latest()) == dict(enumerate(load.acked[topic.name]))


def check_followed(load: Load) -> Iterator[str]:
    """The producers have ended. No log and no reader has more or less than was acknowledged."""
    load.await_readers()
    load.readers.finish()
    for topic in load.topics.written():
        load.cluster.until(f"{topic.name} ends at {load.acked[topic.name]}",
                           partial(ends_as_acknowledged, load, topic))
    for name, progress in load.followed.items():
        assert progress.next_numbers == load.acked[name], name
        yield (f"{name}: {sum(load.acked[name])} acknowledged, a group read {progress.read}, and "
               f"{progress.expired} expired before that")
    yield f"share group: {load.shares.read} records, {load.shares.repeated} delivered again"
    assert all(load.events[it] for it in ("commits", "aborts", "abandoned transactions"))
    yield f"clients: {dict(load.events)}"


def check_healed(cluster: SoakCluster) -> Iterator[str]:
    def is_settled(node: int) -> bool:
        row = cluster.described(node, node)
        return bool(row and row["replicas"] and row["leads"] and not row["cleanup_holds"]
                    and row["set_aside_copies"] == 0)

    cluster.await_healthy()
    for node in cluster.nodes:
        cluster.until(f"node {node} leads, holds back no cleanup, and has set nothing aside",
                      partial(is_settled, node))
    yield "every node reports a healthy cluster"


def check_replicas(cluster: SoakCluster) -> Iterator[str]:
    def verify() -> Json | None:
        done = cluster.attempt("cluster", "verify", "--output", "json")
        # With 75, a replica could not be read, as during a move.
        assert done.returncode in (0, 75), f"cluster verify: {done.stdout}{done.stderr}"
        return json.loads(done.stdout) if done.returncode == 0 else None

    report = cluster.until("all replicas can be compared", verify)
    assert report["batches_compared"] > 0 and not report["partitions_with_one_replica"], report
    yield (f"cluster verify: {report['batches_compared']} batches are equal, "
           f"{len(report['not_compared'])} ranges were trimmed or compacted on only some nodes")


def check_demotions(faults: Faults) -> Iterator[str]:
    assert not faults.unnamed, f"a node that fell silent was not named as slow: {faults.unnamed}"
    yield f"{faults.demotions} of {faults.counts['slow_node']} slow nodes were demoted"


def check_logs(cluster: SoakCluster) -> Iterator[str]:
    """No fault of the soak explains an error, because none damages a disk."""
    errors = [f"node {node}: {line}" for node in cluster.nodes for line in cluster.log(node)
              if " ERROR " in line or "panicked" in line]
    assert not errors, f"{len(errors)} errors:\n" + "\n".join(errors[:20])
    yield "no node has logged an error"


def check_counters(watch: Watch) -> Iterator[str]:
    for name in COUNTERS:
        watch.cluster.until(f"the metrics show {name}", partial(watch.count, name))
        yield f"{name}: {watch.count(name)}"


def check_bucket(watch: Watch) -> Iterator[str]:
    """An object that is never deleted, such as one of a killed leader, would add up."""
    retention_s = watch.load.topics.events.kept_s or 0
    due = {key for key, at in watch.objects.items() if at < watch.timeline.seconds() - retention_s}

    def left() -> set[str]:
        return due & watch.cluster.store.objects().keys()

    watch.cluster.until("expired objects are deleted", lambda: not left(), left)
    sizes = watch.cluster.store.objects().values()
    yield f"bucket: {len(sizes)} objects with {sum(sizes) >> 20} MiB, and none past its retention"


def check_mark(watch: Watch) -> Iterator[str]:
    """The mark deletes only while a disk is at it, and keeps all disks from filling."""
    for at in watch.deletions:
        # The samples are counted, not timed, because a busy machine delays them.
        before = [it.disk_percent for it in watch.samples if it.seconds <= at][-60:]
        assert max(before) >= MARK_PERCENT - MARK_MARGIN_PERCENT, (
            f"records were deleted at {at:.0f} s, with no disk above {max(before):.0f} %")
    for node in watch.cluster.nodes:
        late = levels([it.disk_percent for it in watch.samples if it.node == node])[1]
        assert late <= MARK_PERCENT + MARK_MARGIN_PERCENT, f"disk {node} stays at {late:.0f} %"
    peak = max(it.disk_percent for it in watch.samples)
    yield f"mark of {MARK_PERCENT} %: {len(watch.deletions)} deletions, and a peak of {peak:.0f} %"


def check_history(watch: Watch) -> Iterator[str]:
    """The mark deletes no more than it needs to, also while replicas are copied or moved."""
    mark_mib = VOLUME_BYTES / MIB * MARK_PERCENT / 100
    latest: dict[int, float] = {}
    fullest = []
    for sample in watch.samples:
        latest[sample.node] = sample.batches_mib
        if sample.seconds >= watch.deletions[0]:
            fullest.append((max(latest.values()), sample.seconds))
    least_mib, at = min(fullest)
    text = f"the fullest node kept at least {least_mib:.0f} MiB of records, at {at:.0f} s"
    assert least_mib >= mark_mib * RECORDS_SHARE_MIN, text
    yield text


def check_flat(watch: Watch, survivor: int, figure: str) -> Iterator[str]:
    """Judges the time since the mark was reached.

    The survivor's process has lived through all of it. The other nodes were restarted, so they are
    compared with its early level, which shows growth that a restart does not end. What the last
    fault still holds is released under the load that goes on meanwhile, and a leak is not.
    """
    def measure() -> dict[int, tuple[float, float]]:
        steady = [it for it in watch.samples if it.seconds >= watch.deletions[0]]
        assert len({it.pid for it in steady if it.node == survivor}) == 1
        return {node: levels([getattr(it, figure) for it in steady if it.node == node])
                for node in watch.cluster.nodes}

    def is_flat() -> bool:
        found = measure()
        early, late = found[survivor]
        if figure == "disk_percent":
            # The data moves between the nodes, and the mark holds for the fullest.
            early, late = (max(it) for it in zip(*found.values()))
        # The first limit stays, or waiting would turn the level after a leak into the early one.
        limits.append(early + growth)
        return late <= limits[0] and all(last <= 1.5 * limits[0] for _, last in found.values())

    def describe() -> str:
        return f"{figure}: " + ", ".join(f"node {node} {early:.0f} to {late:.0f}"
                                         for node, (early, late) in measure().items())

    is_warming = figure == "memory_mib" and watch.timeline.seconds() < WARM_RUN_S
    growth = GROWTH_MAX[figure] * (2 if is_warming else 1)
    limits: list[float] = []
    watch.cluster.until(f"{figure} is flat", is_flat, lambda: f"{describe()}; limit {limits[0]}")
    yield describe()
