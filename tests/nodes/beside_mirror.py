"""Measures `thalweg mirror run` beside its two limits, and beside MirrorMaker 2.

    beside_mirror.py THALWEG LOADGEN FOLDER KAFKA_JARS MIRROR_MAKER_JARS [--only PART] [--rounds N]
                     [--small]

rate: one Kafka broker has a topic in its page cache, with uncompressed records of 1,000 bytes in
batches of 64 KiB. Each round measures loadgen fetching from that broker, loadgen producing to
Thalweg, and both mirrors copying the topic to Thalweg. Each writer gets an empty node, which
flushes before it acknowledges. A mirror is timed from the first record on the target to the last,
so its start does not count. MirrorMaker's JVM runs throughout, and a first round warms it up.

memory: the mirror copies a backlog in many partitions from one Thalweg node to another, while
loadgen goes on producing to all of them.

All brokers and clients share this machine's cores and the disk of FOLDER.
"""

import argparse
import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

from beside_moves import device_limits, show
from confluent_kafka import KafkaException
from harness import SingleNode, free_ports
from kafka_nodes import Kafka
from mirror_commands import Background, Mirror
from mirror_sides import Side, eventually
from secured_cluster import write_properties

TOPIC, PARTITIONS, RECORD_BYTES = "copied", 12, 1_000
COPY_S = 600
#: The flags of `kafka-run-class.sh`, with Connect's default heap.
SERVER_JAVA = ["java", "-server", "-Xms2g", "-Xmx2g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
               "-XX:InitiatingHeapOccupancyPercent=35"]
#: Large batches and fetches, a task for each core, and none of its optional work.
CONNECTOR = {
    "connector.class": "org.apache.kafka.connect.mirror.MirrorSourceConnector",
    "tasks.max": min(os.cpu_count() or 1, PARTITIONS), "topics": TOPIC, "replication.factor": 1,
    "target.cluster.alias": "target", "emit.offset-syncs.enabled": "false",
    "sync.topic.acls.enabled": "false", "sync.topic.configs.enabled": "false",
    "source.consumer.max.poll.records": 10_000, "source.consumer.receive.buffer.bytes": -1,
    "source.consumer.max.partition.fetch.bytes": 4 << 20,
    "producer.override.batch.size": 512 << 10, "producer.override.linger.ms": 20,
    "producer.override.buffer.memory": 128 << 20, "producer.override.send.buffer.bytes": -1,
    "producer.override.max.request.size": 8 << 20,
    "producer.override.enable.idempotence": "true",
    "producer.override.max.in.flight.requests.per.connection": 5}


class Size(NamedTuple):
    copied_mb: int
    fetch_s: float
    probe_s: float
    many_partitions: int
    backlog_mb: int
    load_s: int


FULL = Size(copied_mb=2_000, fetch_s=3, probe_s=0.2, many_partitions=10_000, backlog_mb=2_000,
            load_s=20)
SMALL = Size(copied_mb=60, fetch_s=0.3, probe_s=0.01, many_partitions=100, backlog_mb=20, load_s=1)


class Copy(NamedTuple):
    mb_per_s: float
    cpu_s_per_gb: float


class Node(SingleNode):
    """A node with all cores and its defaults, apart from a small cache."""

    mode: Any = ("--cache-bytes", "256MiB")

    def empty(self) -> None:
        """Starts it again at the same address, without its data."""
        self.end([1], signal.SIGKILL)
        shutil.rmtree(self.data(1))
        os.sync()
        self.start(1)
        self.await_ready()


@contextlib.contextmanager
def started_node(options: argparse.Namespace) -> Iterator[Node]:
    with (tempfile.TemporaryDirectory(dir=options.folder) as folder,
          Node(options.thalweg, folder) as node):
        node.await_ready()
        yield node


def load(options: argparse.Namespace, servers: str, *words: object) -> Any:
    """Runs loadgen, and returns its report."""
    with tempfile.NamedTemporaryFile(dir=options.folder) as file:
        done = subprocess.run(
            [options.loadgen, "run", "--broker", servers, "--record-bytes", str(RECORD_BYTES),
             "--warm-up", "0", "--no-limits", "--json", file.name, *map(str, words)],
            capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return json.loads(Path(file.name).read_text())["reports"][0]


def produce(options: argparse.Namespace, servers: str, megabytes: int, *words: object) -> Any:
    return load(options, servers, "--workload", "produce", "--topic", TOPIC, "--keep-topic",
                "--records", megabytes * 10**6 // RECORD_BYTES, "--batch-bytes", "64k",
                *words)["produced"]


def cpu_seconds(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def time_copy(process: Background, target: Side, topic: str, records: int,
              record_bytes: float) -> Copy | None:
    """Returns None if the copy was over before it could be timed."""
    first, deadline = None, time.monotonic() + COPY_S
    while True:
        process.assert_alive()
        assert time.monotonic() < deadline, f"{topic} is not copied: {process.output()}"
        try:
            copied = sum(target.ends(topic))
        except KafkaException:
            copied = 0
        now = (copied, time.monotonic(), cpu_seconds(process.process.pid))
        if copied >= records:
            break
        first = first or (now if copied else None)
        time.sleep(0.02)
    assert copied == records, f"{topic} has {copied} of {records} records"
    if first is None:
        return None
    megabytes = (copied - first[0]) * record_bytes / 1e6
    return Copy(megabytes / (now[1] - first[1]), (now[2] - first[2]) * 1e3 / megabytes)


class MirrorMaker(Background):
    """A standalone Connect worker. Each copy is a new connector, with offsets of its own."""

    def __init__(self, jars: str, folder: str, source: str, target: str) -> None:
        [self.port] = free_ports(1)
        self.servers = {"source.cluster.bootstrap.servers": source,
                        "target.cluster.bootstrap.servers": target}
        converter = "org.apache.kafka.connect.converters.ByteArrayConverter"
        path = write_properties(f"{folder}/worker.properties", {
            "bootstrap.servers": target, "listeners": f"http://127.0.0.1:{self.port}",
            "offset.storage.file.filename": f"{folder}/offsets", "plugin.discovery": "service_load",
            **{f"{it}.converter": converter for it in ("key", "value", "header")}})
        super().__init__([*SERVER_JAVA, "-cp", f"{jars}/*",
                          "org.apache.kafka.connect.cli.ConnectStandalone", path],
                         f"{folder}/mirror-maker.log")

    def call(self, method: str, path: str, body: object = None) -> bool:
        self.assert_alive()
        with (contextlib.suppress(ConnectionError),
              contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, 60)) as link):
            link.request(method, path, json.dumps(body), {"Content-Type": "application/json"})
            response = link.getresponse()
            assert response.status != 400, response.read()
            return response.status < 300
        return False

    @contextlib.contextmanager
    def copying(self, alias: str) -> Iterator[str]:
        """Yields the name of the copy."""
        config = {**CONNECTOR, **self.servers, "source.cluster.alias": alias}
        path = f"/connectors/{alias}"
        eventually("the connector is created", lambda: self.call(
            "PUT", f"{path}/config", {key: str(value) for key, value in config.items()}))
        yield f"{alias}.{TOPIC}"
        assert self.call("DELETE", path)


def measure_rounds(options: argparse.Namespace, kafka: Kafka, node: Node,
                   maker: MirrorMaker) -> list[tuple[float, float, Copy | None, Copy | None]]:
    size, partitions = options.size, ("--partitions", PARTITIONS)
    filled = produce(options, kafka.servers, size.copied_mb, *partitions)
    # With the headers of records and batches, as in loadgen's rates.
    record_bytes = 1e6 * filled["megabytes_per_second"] / filled["records_per_second"]
    records = sum(Side(kafka.servers).ends(TOPIC))
    mirror = Mirror(options.thalweg, kafka.folder, kafka.servers, node.servers,
                    selection=["--topics", TOPIC])
    rounds = []
    for number in range(1 + options.rounds):
        fetched = load(options, kafka.servers, "--workload", "consume", *partitions, "--assign",
                       "--consumers", 2, "--batch-bytes", "64k", "--seconds", size.fetch_s,
                       "--fill", size.copied_mb * 10**6 // 8)["consumed"]
        node.empty()
        produced = produce(options, node.servers, size.copied_mb, *partitions, "--producers", 4,
                           "--in-flight", 32)
        node.empty()
        with mirror.running() as process:
            ours = time_copy(process, Side(node.servers), TOPIC, records, record_bytes)
        node.empty()
        with maker.copying(f"round{number}") as copy:
            theirs = time_copy(maker, Side(node.servers), copy, records, record_bytes)
        rounds.append((fetched["megabytes_per_second"], produced["megabytes_per_second"], ours,
                       theirs))
    return rounds[1:]


def measure_rate(options: argparse.Namespace) -> None:
    before, _ = device_limits(options)
    with tempfile.TemporaryDirectory(dir=options.folder) as folder, started_node(options) as node:
        kafka = Kafka(options.thalweg, f"{folder}/kafka", 1, options.kafka_jars,
                      {"log.segment.delete.delay.ms": 100, "socket.send.buffer.bytes": -1,
                       "num.io.threads": 8, "num.network.threads": 3})
        kafka.java = SERVER_JAVA
        maker = MirrorMaker(options.mirror_maker_jars, folder, kafka.servers, node.servers)
        with maker, kafka:
            rounds = measure_rounds(options, kafka, node, maker)
    device = max(before, device_limits(options)[0])

    print(f"A copy of {options.size.copied_mb} MB in {PARTITIONS} partitions, on "
          f"{os.cpu_count()} cores. The device: {device:.0f} MB/s of flushed writes")
    show("fetching from Kafka alone, MB/s", [it[0] for it in rounds], 0)
    show("producing to Thalweg alone, MB/s", [it[1] for it in rounds], 0)
    timed = [(min(fetched, produced), ours, theirs)
             for fetched, produced, ours, theirs in rounds if ours and theirs]
    if len(timed) < len(rounds):
        print(f"{len(rounds) - len(timed)} rounds are left out: a copy was too short to be timed")
    rows: list[tuple[str, Callable[[float, Copy, Copy], float], int, str]] = [
        ("thalweg mirror, MB/s", lambda _, ours, __: ours.mb_per_s, 0, ""),
        ("  / the slower of both", lambda limit, ours, _: ours.mb_per_s / limit, 2, "target: 0.8"),
        ("  % of the device", lambda _, ours, __: 100 * ours.mb_per_s / device, 0, ""),
        ("  CPU s/GB", lambda _, ours, __: ours.cpu_s_per_gb, 2, ""),
        ("MirrorMaker 2, MB/s", lambda _, __, theirs: theirs.mb_per_s, 0, ""),
        ("  CPU s/GB", lambda _, __, theirs: theirs.cpu_s_per_gb, 2, ""),
        ("thalweg mirror / MirrorMaker 2, rate",
         lambda _, ours, theirs: ours.mb_per_s / theirs.mb_per_s, 2, "target: 2"),
        ("thalweg mirror / MirrorMaker 2, CPU per GB",
         lambda _, ours, theirs: ours.cpu_s_per_gb / theirs.cpu_s_per_gb, 2, "target: 0.25")]
    for name, figure, digits, target in rows if timed else []:
        show(name, [figure(*it) for it in timed], digits, target)


def peak_mib_under_load(options: argparse.Namespace, source: Node, target: Node) -> float:
    size = options.size
    mirror = Mirror(options.thalweg, target.folder, source.servers, target.servers)
    with mirror.running() as process:
        load(options, source.servers, "--workload", "produce", "--topic", TOPIC, "--keep-topic",
             "--partitions", size.many_partitions, "--keys", "uniform:1000000", "--rate", "10k",
             "--rate-tolerance", 100, "--seconds", size.load_s)
        wanted, side = Side(source.servers).ends(TOPIC), Side(target.servers)
        eventually("the mirror has caught up", lambda: side.ends(TOPIC) == wanted)
        status = Path(f"/proc/{process.process.pid}/status").read_text()
    return int(re.findall(r"VmHWM:\s*(\d+) kB", status)[0]) / 1024


def measure_memory(options: argparse.Namespace) -> None:
    size, peaks = options.size, []
    with started_node(options) as source, started_node(options) as target:
        produce(options, source.servers, size.backlog_mb, "--partitions", size.many_partitions)
        for _ in range(options.rounds):
            peaks.append(peak_mib_under_load(options, source, target))
            target.empty()
    print(f"A backlog of {size.backlog_mb} MB in {size.many_partitions} partitions, and 10 MB/s "
          f"more for {size.load_s} s")
    show("thalweg mirror, peak resident MiB", peaks, 0, "target: 512")


def main() -> None:
    parts = {"rate": measure_rate, "memory": measure_memory}
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in ("thalweg", "loadgen", "folder", "kafka_jars", "mirror_maker_jars"):
        parser.add_argument(name)
    parser.add_argument("--only", choices=parts)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--small", dest="size", action="store_const", const=SMALL, default=FULL,
                        help="only shows that it works")
    options = parser.parse_args()
    os.makedirs(options.folder, exist_ok=True)
    for name, measure in parts.items():
        if options.only in (None, name):
            measure(options)


if __name__ == "__main__":
    main()
