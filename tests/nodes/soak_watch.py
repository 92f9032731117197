"""Samples the soak's nodes, disks, log starts and bucket, and judges whether their use is flat."""

import contextlib
import http.client
import os
import re
import shutil
import statistics
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from confluent_kafka.admin import OffsetSpec
from soak_cluster import SoakCluster, Timeline
from soak_load import Load, Tasks
from tiered_harness import get

SAMPLE_S = 2
LISTING_S = 20
MIB = 1 << 20
DELETED, STORE_ERRORS = "records deleted by the mark", "failed requests to the store"
#: The series of the counters that must all have risen by the end.
COUNTERS = {
    "bytes sorted": r"journal_sort_written_bytes_total\{",
    "bytes uploaded": r"remote_uploaded_bytes_total\{",
    "bytes read from the bucket": r"remote_fetched_bytes_total\{",
    "bytes read for compaction": r'journal_read_bytes_total\{.*reader="compaction"',
    DELETED: r"retention_disk_deleted_records_total\{",
    STORE_ERRORS: r"remote_errors_total\{",
}


class Sample(NamedTuple):
    seconds: float
    node: int
    pid: int
    memory_mib: float
    open_files: int
    disk_percent: float
    batches_mib: float


def total(page: str, series: str) -> float:
    return sum(map(float, re.findall(rf"\nthalweg_{series}.* (\S+)", page)))


def levels(values: Sequence[float]) -> tuple[float, float]:
    """Returns the medians of the second and the last quarter. The first is for warming up.

    >>> levels([0, 9, 5, 5, 90, 5, 5, 5]), levels(range(8))
    ((5.0, 5.0), (2.5, 6.5))
    """
    quarter = len(values) // 4
    return statistics.median(values[quarter:2 * quarter]), statistics.median(values[-quarter:])


class Watch:
    def __init__(self, cluster: SoakCluster, load: Load, timeline: Timeline) -> None:
        self.cluster, self.load, self.timeline = cluster, load, timeline
        self.samples: list[Sample] = []
        #: The last value of each counter in each process, because a restart resets them.
        self.counters: dict[str, dict[int, float]] = {name: {} for name in COUNTERS}
        #: When each object of the bucket was first listed.
        self.objects: dict[str, float] = {}
        #: The highest log start of each partition so far.
        self.starts: dict[tuple[str, int], int] = {}
        #: When the log starts of the topic `metrics` rose.
        self.deletions: list[float] = []
        self.tasks = Tasks()
        cluster.checks.append(self.tasks.check)

    def start(self) -> None:
        for task in self.watch_nodes, self.watch_starts, self.watch_bucket:
            self.tasks.start(task)

    def count(self, name: str) -> int:
        return int(sum(self.counters[name].copy().values()))

    def watch_nodes(self) -> None:
        with open(f"{self.cluster.folder}/samples.tsv", "w", buffering=1, encoding="ascii") as file:
            print(*Sample._fields, sep="\t", file=file)
            while not self.tasks.is_ending.wait(SAMPLE_S):
                for node, process in self.cluster.processes.copy().items():
                    # The node may be starting, or may just have been killed.
                    with contextlib.suppress(OSError, LookupError, http.client.HTTPException):
                        self.sample(node, process.pid)
                        print(*(round(it, 1) for it in self.samples[-1]), sep="\t", file=file)

    def sample(self, node: int, pid: int) -> None:
        space = shutil.disk_usage(self.cluster.volumes[node])
        status, page = get(self.cluster.metrics[node], "/metrics")
        if status != 200:
            raise ConnectionError(status)
        memory_kib = re.findall(r"RssAnon:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]
        self.samples.append(Sample(
            self.timeline.seconds(), node, pid, int(memory_kib) / 1_024,
            len(os.listdir(f"/proc/{pid}/fd")), 100 * (1 - space.free / space.total),
            total(page, r'journal_disk_bytes\{.*kind="batches"') / MIB))
        for name, series in COUNTERS.items():
            self.counters[name][pid] = total(page, series)

    def watch_starts(self) -> None:
        """Checks the age of records when they are deleted. At the end, all would be old enough."""
        topics = self.load.topics
        while not self.tasks.is_ending.wait(SAMPLE_S):
            for topic in topics.metrics, topics.events, topics.ledger:
                for partition, start in self.load.offsets(topic, OffsetSpec.earliest()).items():
                    if start > self.starts.get((topic.name, partition), 0):
                        topic.assert_expired(partition, start - 1)
                        self.starts[topic.name, partition] = start
                        if topic is topics.metrics:
                            self.deletions.append(self.timeline.seconds())

    def watch_bucket(self) -> None:
        while not self.tasks.is_ending.wait(LISTING_S):
            # The store may be down, or starting.
            with contextlib.suppress(OSError, AssertionError, http.client.HTTPException):
                keys = [it for it in self.cluster.store.objects() if "/identity/" not in it]
                self.objects = {it: self.objects.get(it, self.timeline.seconds()) for it in keys}
