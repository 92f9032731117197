"""Measures tiered storage against MinIO, and prints each figure beside its aim.

    tiered_bench.py THALWEG LOADGEN MINIO FOLDER [--small]

It needs only Python's library, and about 6 GB in FOLDER. The broker has one core. Replays begin
after a restart, so they are cold. With --small the figures mean nothing.
"""

import argparse
import contextlib
import itertools
import json
import math
import os
import re
import shutil
import signal
import socket
import statistics
import struct
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

from harness import SingleNode, spawn, wait_for
from harness.processes import Command
from raw_client import Connection, array, frame, string
from tiered_harness import OPTION, Minio, clean_environment, overrides

TOPIC = "bench"
PARTITIONS = 64
#: The connections of a replay, and of the plain download.
CONNECTIONS = 8
GET_DELAY_S = 0.1
#: The first moves begin at the broker's second check of retention, after 10 s.
WARM_UP_S = 12
#: With this `segment.ms`, each round of moves takes all records that are older than a second.
TIERED = {"remote.storage.enable": "true", "local.retention.ms": "1000", "segment.ms": "1000"}
KEYED = ["--keys", "uniform:100000", "--idempotent", "true", "--acks", "all"]


class Size(NamedTuple):
    topic_bytes: int
    repeats: int
    latency_s: float
    #: The rate varies with the sorter's rounds, so this must cover several.
    rate_s: float
    records_per_second: int


FULL, SMALL = Size(640 << 20, 3, 20, 15, 50_000), Size(16 << 20, 1, 5, 1, 2_000)


class Broker(SingleNode):
    mode = ("--cores", "1", "--console", "off", "--allow-buffered",
            "--override", "journal.sort.delay.ms=0")

    def launch(self, node: int, command: Command) -> None:
        self.processes[node] = spawn(command, f"{self.data(node)}.log", env=clean_environment())
        self.await_ready()

    def restart(self) -> None:
        self.end([1], signal.SIGTERM)
        self.start(1)

    def metric(self, name: str) -> float:
        samples = re.findall(rf"(?m)^thalweg_{name}(?:{{.*}})? (\S+)$", self.get("/metrics")[1])
        assert samples, f"there is no metric {name}"
        return sum(map(float, samples))

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.processes[1].pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def disk_bytes(self) -> list[int]:
        """Returns what the kernel has read and written for the process."""
        text = Path(f"/proc/{self.processes[1].pid}/io").read_text()
        return [int(it) for it in re.findall(r"(?m)^(?:read|write)_bytes: (\d+)", text)]

    def partitions(self) -> Any:
        return json.loads(self.run("topic", "describe", TOPIC, "--output", "json"))[0]["partitions"]

    def local_bytes(self) -> int:
        return sum(it["size_bytes"] for it in self.partitions())

    def move_all(self) -> None:
        self.run("config", "set", "--topic", TOPIC, *(f"{key}={it}" for key, it in TIERED.items()))
        wait_for("the moves", lambda: self.local_bytes() == 0, poll_s=0.5, check=self.assert_alive)


def last_batch_end(response: bytearray, start: int, end: int) -> int:
    """Returns the offset after the batches in `response[start:end]`.

    Python would be slower than the broker if it walked small batches, so this looks for the last
    header from the end. The caller's totals reveal a wrong match.
    """
    at = end
    while (at := response.rfind(b"\0\0\0\0", start, at + 3)) >= 0:
        if at + 61 <= end:
            base, length, _, magic, _, _, delta = struct.unpack_from(">qiibIhi", response, at)
            if at + 12 + length == end and magic == 2:
                return int(base + delta + 1)
    raise AssertionError("a response does not end with a whole batch")


def read_partitions(port: int, ends: dict[int, int]) -> int:
    """Fetches as a consumer does by default, from offset 0 to `ends`. Returns the bytes."""
    positions, total, response = dict.fromkeys(ends, 0), 0, bytearray(16 << 20)
    with Connection(port) as link:
        while unread := [it for it in positions.items() if it[1] < ends[it[0]]]:
            wanted = array(struct.pack(">iqi", *it, 1 << 20) for it in unread)
            limits = struct.pack(">iiiib", -1, 500, 1, 12 << 20, 0)
            link.socket.sendall(frame(1, 4, limits + array([string(TOPIC) + wanted])))
            [size] = struct.unpack(">i", link.read(4))
            rest = memoryview(response)[:size]
            while rest:
                count = link.socket.recv_into(rest)
                assert count > 0, "the broker has closed the connection"
                rest = rest[count:]
            # The correlation id, the throttle time and the topic come first.
            at = 4 + 4 + 4 + 2 + len(TOPIC) + 4
            while at < size:
                partition, error, *_, length = struct.unpack_from(">ihqqii", response, at)
                assert error == 0, f"partition {partition} has error {error}"
                at += 30 + max(length, 0)
                if length > 0:
                    positions[partition] = last_batch_end(response, at - length, at)
                    total += length
    return total


class Replay(NamedTuple):
    megabytes_per_second: float
    cpu_seconds_per_gb: float
    fetched_per_byte: float


def replay(broker: Broker, stored: int) -> Replay:
    broker.restart()
    ends = [(it["partition"], it["end_offset"]) for it in broker.partitions()]
    shares = [dict(ends[it::CONNECTIONS]) for it in range(min(CONNECTIONS, len(ends)))]
    port = int(broker.servers.split(":")[1])
    started, cpu = time.monotonic(), broker.cpu_seconds()
    with ThreadPoolExecutor(CONNECTIONS) as pool:
        total = sum(pool.map(read_partitions, itertools.repeat(port), shares))
    seconds, cpu = time.monotonic() - started, broker.cpu_seconds() - cpu
    assert total == stored, f"{total} bytes were read, of {stored}"
    # A metric is up to 0.1 s old.
    fetched = wait_for("the metric", lambda: (it := broker.metric("remote_fetched_bytes_total"))
                       >= total and it)
    return Replay(total / seconds / 1e6, cpu / total * 1e9, fetched / total)


def download(store: Minio, bucket: str) -> float:
    """Returns the MB/s of plain parallel GETs of all objects."""
    keys, started = list(store.objects(bucket)), time.monotonic()

    def size_of(key: str) -> int:
        status, body = store.request("GET", f"/{bucket}/{key}")
        assert status == 200, body
        return len(body)
    with ThreadPoolExecutor(CONNECTIONS) as pool:
        return sum(pool.map(size_of, keys)) / (time.monotonic() - started) / 1e6


@contextlib.contextmanager
def delaying_gets(store: Minio) -> Iterator[str]:
    """Yields the address of a relay to `store` that delays each GET."""
    def pump(source: socket.socket, sink: socket.socket, is_request: bool) -> None:
        buffer = memoryview(bytearray(1 << 20))
        with contextlib.suppress(OSError):
            while count := source.recv_into(buffer):
                if is_request and bytes(buffer[:5]) == b"GET /":
                    time.sleep(GET_DELAY_S)
                sink.sendall(buffer[:count])
            sink.shutdown(socket.SHUT_WR)

    def accept(listener: socket.socket) -> None:
        host, port = store.address.split(":")
        with contextlib.suppress(OSError):
            while True:
                pair = listener.accept()[0], socket.create_connection((host, int(port)))
                for it in pair:
                    it.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                for arguments in (*pair, True), (*pair[::-1], False):
                    threading.Thread(target=pump, args=arguments, daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, args=[listener], daemon=True).start()
        yield f"127.0.0.1:{listener.getsockname()[1]}"


def report(what: str, aim: str, *values: float) -> None:
    each = f" of {', '.join(f'{it:.3g}' for it in values)}" if len(values) > 1 else ""
    print(f"{what}: {statistics.median(values):.3f}{each}{aim and f' (aim: {aim})'}", flush=True)


class Bench:
    def __init__(self, arguments: argparse.Namespace, store: Minio) -> None:
        self.thalweg, self.loadgen, self.store = arguments.thalweg, arguments.loadgen, store
        self.size = SMALL if arguments.small else FULL
        self.buckets = (f"bucket-{it}" for it in itertools.count())

    @contextlib.contextmanager
    def broker(self, address: str = "") -> Iterator[tuple[Broker, str]]:
        """Yields a new broker and its bucket."""
        self.store.create_bucket(bucket := next(self.buckets))
        settings = self.store.settings(bucket)
        settings[f"{OPTION}endpoint"] = f"http://{address or self.store.address}"
        os.mkdir(folder := f"{self.store.folder}/{bucket}")
        with Broker(self.thalweg, folder, overrides(settings)) as broker:
            yield broker, bucket
        shutil.rmtree(broker.data(1))

    def produce(self, broker: Broker, *flags: object, partitions: int = PARTITIONS) -> Any:
        line = [self.loadgen, "run", "--broker", broker.servers, "--workload", "produce",
                "--topic", TOPIC, "--keep-topic", "--partitions", partitions, "--no-limits",
                "--output", "json", *KEYED, *flags]
        done = subprocess.run([*map(str, line)], capture_output=True, text=True, check=False,
                              timeout=120)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)["reports"][0]["produced"]

    def fill(self, broker: Broker, batch_bytes: int, share: float = 1,
             partitions: int = PARTITIONS) -> int:
        """Writes batches of one size, and returns their bytes."""
        # A batch has a header of 61 bytes, and a record about 19 besides its value.
        value_bytes = min(100, batch_bytes - 80)
        per_batch = (batch_bytes - 61) // (value_bytes + 19)
        self.produce(broker, "--batching", "fixed", "--request-batches", partitions, "--warm-up", 0,
                     "--batch-bytes", batch_bytes, "--record-bytes", value_bytes, "--records",
                     int(self.size.topic_bytes * share) // batch_bytes * per_batch,
                     partitions=partitions)
        return broker.local_bytes()

    def measure_moves_and_replay(self) -> None:
        with self.broker() as (broker, bucket):
            stored = self.fill(broker, 1_000)
            # The second restart empties the cache, which the sorter has filled.
            for _ in range(2):
                broker.restart()
                wait_for("the sorter", lambda: is_settled(broker), poll_s=0)
            before = broker.disk_bytes()
            broker.move_all()
            wait_for("the cleaner", lambda: is_settled(broker), poll_s=0)
            read, written = (new - old for new, old in zip(broker.disk_bytes(), before))
            report("disk bytes read per moved byte of 1 KB batches", "1.3", read / stored)
            report("disk bytes written again per moved byte", "0.3", written / stored)
            in_bucket = sum(self.store.objects(bucket).values())
            report("bucket bytes per byte", "1.01", in_bucket / stored)
            pairs = [(replay(broker, stored), download(self.store, bucket))
                     for _ in range(self.size.repeats)]
        report("bytes fetched per byte replayed", "1.1", *(it.fetched_per_byte for it, _ in pairs))
        report("remote replay, MB/s", "", *(it.megabytes_per_second for it, _ in pairs))
        report("plain download, MB/s", "", *(it for _, it in pairs))
        report("  ratio", "0.8", *(it.megabytes_per_second / by for it, by in pairs))

    def measure_replay_cpu(self) -> None:
        medians = []
        for batch_bytes in 150, 16 << 10:
            with self.broker() as (broker, _):
                stored = self.fill(broker, batch_bytes, share=0.4)
                broker.move_all()
                replays = [replay(broker, stored) for _ in range(self.size.repeats)]
            costs = [it.cpu_seconds_per_gb for it in replays]
            report(f"CPU s/GB of a replay of {batch_bytes} B batches", "", *costs)
            medians.append(statistics.median(costs))
        report("CPU of 150 B batches against 16 KiB", "1.5", medians[0] / (medians[1] or math.nan))

    def measure_slow_store(self) -> None:
        with delaying_gets(self.store) as address, self.broker(address) as (broker, _):
            stored = self.fill(broker, 16 << 10, share=0.8, partitions=1)
            broker.move_all()
            rate = replay(broker, stored).megabytes_per_second
        report("MB/s of one partition with 100 ms per GET", "100", rate)

    def p99_ms(self, is_tiered: bool) -> float:
        with self.broker() as (broker, _):
            produced = self.produce(
                broker, "--rate", self.size.records_per_second, "--linger-ms", 1, "--producers", 4,
                "--warm-up", WARM_UP_S, "--seconds", self.size.latency_s,
                *overrides(TIERED if is_tiered else {}, "--config"))
            assert (broker.metric("remote_uploaded_bytes_total") > 0) == is_tiered
        return float(produced["latency_us"]["p99"]) / 1_000

    def peak_rate(self, is_hung: bool) -> float:
        """Returns the records per second of an untiered topic, or of one whose store is hung."""
        with self.broker() as (broker, bucket):
            if is_hung:
                broker.run("topic", "create", "first", *overrides(TIERED, "--config"))
                broker.until("the identity object", lambda: self.store.objects(bucket))
                self.store.pause()
            try:
                produced = self.produce(
                    broker, "--batching", "fixed", "--batch-bytes", 1_000, "--request-batches", 4,
                    "--warm-up", WARM_UP_S, "--seconds", self.size.rate_s,
                    *overrides(TIERED if is_hung else {}, "--config"))
            finally:
                self.store.resume()
        return float(produced["records_per_second"])

    def measure_producers(self) -> None:
        for what, aim, measure in (("p99 in ms, with uploads", "1.3", self.p99_ms),
                                   ("records/s, with the store hung", "0.95", self.peak_rate)):
            # The order within a pair alternates.
            pairs = [{it: measure(it) for it in (turn % 2 == 0, turn % 2 != 0)}
                     for turn in range(self.size.repeats)]
            report(f"producers' {what}", "", *(it[True] for it in pairs))
            report("  untiered", "", *(it[False] for it in pairs))
            report("  ratio", aim, *(it[True] / it[False] for it in pairs))


def is_settled(broker: Broker) -> bool:
    """Returns whether the broker has used its disk for less than 1 MiB within a second."""
    before = sum(broker.disk_bytes())
    time.sleep(1)
    is_idle = sum(broker.disk_bytes()) - before < 1 << 20
    return is_idle and not broker.metric("journal_sort_due_bytes")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in "thalweg", "loadgen", "minio", "folder":
        parser.add_argument(name)
    parser.add_argument("--small", action="store_true")
    arguments, started = parser.parse_args(), time.monotonic()
    folder = tempfile.mkdtemp(dir=arguments.folder)
    with Minio(arguments.minio, folder) as store:
        bench = Bench(arguments, store)
        bench.measure_moves_and_replay()
        bench.measure_replay_cpu()
        bench.measure_slow_store()
        bench.measure_producers()
    shutil.rmtree(folder)
    print(f"{time.monotonic() - started:.0f} s in all")


if __name__ == "__main__":
    main()
