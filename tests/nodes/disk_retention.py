"""Retention by the size of the disk, on small ext4 volumes.

    unshare --mount python disk_retention.py THALWEG FOLDER [CASE...]

The cases run side by side. In `single` and `cluster`, a producer that never retries writes ten times
the size of the smallest volume. In `low_mark` it writes slowly, and in `other_program` a file takes
all free space. In `widening`, partitions move between shards. The script needs root, and exits with
77 if it cannot mount.
"""

import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor, wait
from pathlib import Path
from typing import Any

from harness import TIMEOUT_S, Cluster, free_ports, wait_for
from raw_client import Connection, batch, produce_errors, produce_frame
from small_volume import volume

MIB = 1 << 20
MARK, MINIMUM = "log.retention.disk.percent", "log.retention.disk.min.ms"
AGE = "thalweg_retention_disk_age_seconds"
DELETED = "thalweg_retention_disk_deleted_records_total"
SMALLEST_BYTES, TIMES = 512 * MIB, 10
#: This rate would fill the space between the mark and the reserve of the smallest volume in two
#: seconds. A node needs about one to delete records.
BYTES_PER_S = 64 * MIB
TOPIC, PARTITIONS, RECORD_BYTES, IN_FLIGHT = "metrics", 8, 16 << 10, 32
ROUND_BYTES = PARTITIONS * RECORD_BYTES * IN_FLIGHT
SPARED = {"compacted": "cleanup.policy=compact", "both": "cleanup.policy=compact,delete",
          "for-ever": "retention.ms=-1"}
OBSERVATION_S = 1
#: A disk above its mark has records deleted within so many observations.
QUIET_SAMPLES = 4

Json = dict[str, Any]


class Nodes(Cluster):
    """Nodes with a volume each, and what the test has written to them."""

    mode = ("--cores", "1")

    def __init__(self, thalweg: str, folder: Path, volumes: list[Path], options: list[str]) -> None:
        super().__init__(thalweg, str(folder), len(volumes), options)
        self.volumes = dict(zip(self.nodes, volumes))
        free = (f"127.0.0.1:{port}" for port in free_ports(2 * len(volumes)))
        self.metrics, self.consoles = ({node: next(free) for node in self.nodes} for _ in range(2))
        #: The timestamp of each offset of `TOPIC`, in seconds. All its partitions get the same.
        self.timestamps: list[float] = []
        self.spared: list[str] = []

    def node_options(self, node: int) -> list[str]:
        peers = ["--node-id", str(node), "--peers", self.peers] if len(self.nodes) > 1 else []
        return ["--data-dir", f"{self.volumes[node]}/data", "--listen", self.addresses[node],
                "--metrics", self.metrics[node], "--console", self.consoles[node], *peers]

    def json(self, *words: object) -> Any:
        return json.loads(self.run(*words, "--output", "json"))

    def partitions(self) -> list[Json]:
        return list(self.json("topic", "describe", TOPIC)[0]["partitions"])

    def status(self, node: int) -> Json:
        return dict(self.json("cluster", "status")["nodes"][node - 1])

    def metric(self, node: int, name: str, label: str = "") -> list[float]:
        page = get(self.metrics[node], "/metrics")
        return [float(it) for it in re.findall(rf"(?m)^{name}{{.*{label}.*}} (.*)$", page)]

    def read(self, topic: str, *flags: str) -> list[str]:
        return self.run("consume", topic, "--from-beginning", "--until-end", *flags).splitlines()

    def write_spared(self) -> None:
        value = str(len(self.spared))
        for topic in SPARED:
            self.run("produce", topic, "--key-separator", ":", stdin=f"{value}:{value}")
        self.spared.append(value)

    def write(self, size: int, bytes_per_s: int = BYTES_PER_S) -> None:
        """Writes to all partitions with acks=all, at no more than this rate."""
        led: dict[int, list[int]] = {}
        for index, partition in enumerate(self.partitions()):
            led.setdefault(partition["leader"] // 1000, []).append(index)
        value = os.urandom(RECORD_BYTES)
        with contextlib.ExitStack() as stack:
            links = {node: stack.enter_context(Connection(int(self.addresses[node].split(":")[1])))
                     for node in led}
            for _ in range(size // ROUND_BYTES):
                began = time.time()
                records = batch(value)
                self.timestamps += [began] * IN_FLIGHT
                for node, link in links.items():
                    link.socket.sendall(produce_frame(TOPIC, led[node], records) * IN_FLIGHT)
                for node, link in list(links.items()) * IN_FLIGHT:
                    errors = produce_errors(link.response())
                    assert not any(errors), (node, errors, len(self.timestamps), self.status(node))
                time.sleep(max(0, began + ROUND_BYTES / bytes_per_s - time.time()))

    def starts(self, minimum_s: float) -> list[int]:
        """Returns the log start offsets, and checks that no deleted record is below the minimum."""
        starts = [it["start_offset"] or 0 for it in self.partitions()]
        if max(starts) > 0:
            age = time.time() - self.timestamps[max(starts) - 1]
            assert age >= minimum_s, f"a record was deleted at the age of {age:.1f} s"
        return starts


def get(address: str, path: str) -> str:
    with contextlib.closing(http.client.HTTPConnection(address, timeout=TIMEOUT_S)) as link:
        link.request("GET", path)
        return link.getresponse().read().decode()


@contextlib.contextmanager
def started(thalweg: str, folder: Path, sizes: list[int], options: list[str]) -> Iterator[Nodes]:
    with contextlib.ExitStack() as stack:
        volumes = []
        for index, size in enumerate(sizes):
            (parent := folder / f"disk-{index + 1}").mkdir(parents=True)
            volumes.append(stack.enter_context(volume(parent, size)))
        nodes = stack.enter_context(Nodes(thalweg, folder, volumes, options))
        nodes.run("cluster", "status", "--wait", "60s")
        nodes.run("topic", "create", TOPIC, "--partitions", PARTITIONS)
        for topic, config in SPARED.items():
            nodes.run("topic", "create", topic, "--partitions", 1, "--config", config)
        nodes.write_spared()
        assert nodes.read("for-ever", "--group", "billing") == nodes.spared
        nodes.run("cluster", "status", "--wait", "60s")
        yield nodes


def check_spared(nodes: Nodes) -> None:
    """Restarts the nodes first, so that the committed offset is read from its topic."""
    nodes.end(nodes.nodes, signal.SIGTERM)
    for node in nodes.nodes:
        nodes.start(node)
    nodes.run("cluster", "status", "--wait", "60s")

    for topic in SPARED:
        assert nodes.read(topic) == nodes.spared, topic
    assert nodes.read("for-ever", "--group", "billing") == nodes.spared[1:]


def check_ages(nodes: Nodes, percent: int, oldest_s: float) -> None:
    """Compares the age that node 1 reports with that of the oldest record."""
    report = nodes.status(1)["disk_retention"]
    row = json.loads(get(nodes.consoles[nodes.nodes[-1]], "/api/v1/nodes"))["rows"][0]
    ages = [report["age_ms"] / 1000, *nodes.metric(1, AGE), row["retention_disk_age_seconds"]]

    assert (report["percent"], report["is_deleting"]) == (percent, True), report
    assert len(ages) == 3 and all(oldest_s / 2 < it < oldest_s * 2 for it in ages), (ages, oldest_s)
    assert re.search(rf"(?m)^ +1 +{percent} % +\d[\dms ]+ yes$", nodes.run("cluster", "status"))


def overwrite(nodes: Nodes, percent: int, minimum_s: int) -> str:
    """Writes `TIMES` the size of node 1's volume, and returns the figures of that volume."""
    used, retained, ages = [], [], []
    began = time.monotonic()
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(nodes.write, TIMES * SMALLEST_BYTES)
        while not writer.done():
            nodes.write_spared()
            if (start := min(nodes.starts(minimum_s))) > 0:
                space = shutil.disk_usage(nodes.volumes[1])
                used.append(space.used / space.total)
                batches = nodes.metric(1, "thalweg_journal_disk_bytes", "batches")
                retained.append(sum(batches) / space.total)
                ages.append(time.time() - nodes.timestamps[start])
                if len(ages) == 5:
                    check_ages(nodes, percent, ages[-1])
            wait([writer], OBSERVATION_S)
        writer.result()
    rate = TIMES * SMALLEST_BYTES / MIB / (time.monotonic() - began)

    figures = (f"{TIMES} x {SMALLEST_BYTES // MIB} MiB at {rate:.0f} MiB/s: "
               f"{min(used):.0%} to {max(used):.0%} in use, "
               f"{min(retained):.0%} to {max(retained):.0%} retained, "
               f"the oldest record {min(ages):.1f} to {max(ages):.1f} s old")
    # Files that wait for their reuse are in use too, so the records are counted as well.
    assert len(ages) >= 5 and min(used) >= 1 / 2 and min(retained) >= 1 / 3, figures
    assert [it["end_offset"] for it in nodes.partitions()] == [len(nodes.timestamps)] * PARTITIONS
    return figures


def single(thalweg: str, folder: Path) -> str:
    options = ["--shards", "2", f"--override={MARK}=80", f"--override={MINIMUM}=1000"]
    with started(thalweg, folder, [SMALLEST_BYTES], options) as nodes:
        figures = overwrite(nodes, 80, 1)
        nodes.until("the deleted records are counted",
                    lambda: sum(nodes.metric(1, DELETED)) == sum(nodes.starts(1)))
        check_spared(nodes)
        return figures


def cluster(thalweg: str, folder: Path) -> str:
    sizes = [SMALLEST_BYTES, SMALLEST_BYTES * 3 // 2, SMALLEST_BYTES * 2]
    with started(thalweg, folder, sizes, []) as nodes:
        assert nodes.status(1)["disk_retention"] is None and not nodes.metric(1, AGE)
        nodes.run("config", "set", "--all-brokers", f"{MARK}=85", f"{MINIMUM}=1000")

        figures = overwrite(nodes, 85, 1)

        def verify() -> Json:
            return dict(nodes.json("cluster", "verify", "--rate", "1GiB"))

        # Different log starts are listed as not compared.
        nodes.until("all replicas are equal", lambda: not verify()["not_compared"], verify)
        assert not nodes.status(3)["disk_retention"]["is_deleting"], "the largest disk has space"
        check_spared(nodes)
        return figures


def low_mark(thalweg: str, folder: Path) -> str:
    """In the other cases, the rate lowers the mark. Here the configured one decides."""
    options = [f"--override={MARK}=40", f"--override={MINIMUM}=1000"]
    with started(thalweg, folder, [SMALLEST_BYTES], options) as nodes:
        used = []
        for _ in range(SMALLEST_BYTES // ROUND_BYTES // 2):
            nodes.write(2 * ROUND_BYTES, 12 * MIB)
            if min(nodes.starts(1)) > 0:
                space = shutil.disk_usage(nodes.volumes[1])
                used.append(1 - space.free / space.total)

        figures = f"with a mark of 40%, {min(used):.0%} to {max(used):.0%} in use"
        assert min(used) > 0.3 and max(used) < 0.5, figures
        return figures


def other_program(thalweg: str, folder: Path) -> str:
    minimum_s, size = 12, 48 * MIB
    options = [f"--override={MARK}=50", f"--override={MINIMUM}={minimum_s * 1000}"]
    with started(thalweg, folder, [SMALLEST_BYTES], options) as nodes:
        nodes.write(size)
        old, due = len(nodes.timestamps), time.time() + minimum_s
        nodes.until("the first records may go", lambda: time.time() > due)
        nodes.write(size)
        assert max(nodes.starts(minimum_s)) == 0, "the disk is below its mark"

        with open(other := nodes.volumes[1] / "other", "wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(other).free)

        def is_held() -> bool:
            has_deleted = min(nodes.starts(minimum_s)) > 0
            return has_deleted and "disk_minimum_age" in nodes.status(1)["cleanup_holds"]

        nodes.until("only young records are left", is_held, lambda: nodes.status(1))
        # The metrics can be older than the status.
        nodes.until("the metric shows the hold",
                    lambda: nodes.metric(1, "thalweg_cleanup_held", "disk_minimum_age") == [1])
        assert nodes.metric(1, AGE)[0] >= minimum_s
        nodes.until("they go once they are old enough", lambda: min(nodes.starts(minimum_s)) > old,
                    lambda: nodes.status(1))
        age = time.time() - nodes.timestamps[old]
        other.unlink()
        nodes.until("the hold ends", lambda: not nodes.status(1)["cleanup_holds"])
        nodes.write_spared()
        check_spared(nodes)
        return f"with a minimum of {minimum_s} s, records left a full disk after {age:.1f} s"


def widening(thalweg: str, folder: Path) -> str:
    """A topic that keeps its disk at the mark gets more shards, and loses no record for that."""
    options = ["--shards", "4", f"--override={MARK}=40", f"--override={MINIMUM}=1000"]
    with started(thalweg, folder, [2 * SMALLEST_BYTES], options) as nodes:
        while min(nodes.starts(1)) == 0:
            nodes.write(4 * ROUND_BYTES, 32 * MIB)
        samples: list[list[int]] = []

        def has_stopped_deleting() -> bool:
            samples.append(nodes.starts(1))
            return samples[-QUIET_SAMPLES:] == samples[-1:] * QUIET_SAMPLES

        wait_for("the deletions end", has_stopped_deleting, poll_s=OBSERVATION_S)
        before = samples[-1]

        nodes.run("config", "set", "--topic", TOPIC, "shard.count=4")
        due = nodes.json("cluster", "balance")
        done = nodes.json("cluster", "balance", "--wait", "80s")

        samples.clear()
        wait_for("no deletion follows", has_stopped_deleting, poll_s=OBSERVATION_S)
        assert not due["is_balanced"] and due["shard_moves"][0]["topic"] == TOPIC, due
        assert done["shard_moves"] == [], done
        assert samples[-1] == before, (before, samples[-1])
        return "a topic at the mark went from 2 to 4 shards, and no record was deleted"


CASES: dict[str, Callable[[str, Path], str]] = {
    "single": single, "cluster": cluster, "low_mark": low_mark, "other_program": other_program,
    "widening": widening}


def main(thalweg: str, folder: str, *names: str) -> None:
    with ProcessPoolExecutor(len(CASES)) as pool:
        runs = {it: pool.submit(CASES[it], thalweg, Path(folder, it)) for it in names or CASES}
        for name, run in runs.items():
            print(f"{name}: {run.result()}", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
