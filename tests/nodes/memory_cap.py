"""A broker with default settings is not killed in a small cgroup, and goes on serving.

    memory_cap.py THALWEG FOLDER [--mib N] [--stalled N] [--seed N]

Consumers request a backlog of small, medium and large batches and never read it, and as many
connections stay idle. Meanwhile one client writes, and another reads the whole backlog. The script
needs root, and exits with 77 if it cannot make a memory cgroup.
"""

import argparse
import contextlib
import os
import random
import resource
import signal
import socket
import struct
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from loopback import POLL_S, TIMEOUT_S, free_ports

MIB = 1 << 20
SKIPPED = 77
PARTITIONS = 20
#: The size and number of the records of each topic. Together they exceed the default cap.
BACKLOG = {"small": (20_000, 2_000), "medium": (900_000, 240), "large": (6_000_000, 20)}
WAVES = 8
#: The consumers of one wave arrive at once.
WAVE_PAUSE_S = 0.5


@contextlib.contextmanager
def cgroup(mib):
    """Yields the folder of a new memory cgroup, and the name of the file with its peak usage."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    version_1 = [path for _, kinds, path in lines if "memory" in kinds.split(",")]
    if version_1:
        top, limit, peak = f"memory{version_1[0]}", "limit_in_bytes", "max_usage_in_bytes"
    else:
        top, limit, peak = "", "max", "peak"
    folder = Path("/sys/fs/cgroup", top, f"thalweg-test-{os.getpid()}")
    try:
        try:
            folder.mkdir()
            # Only a cgroup has this file already.
            with open(folder / f"memory.{limit}", "r+", encoding="ascii") as file:
                file.write(str(mib * MIB))
        except OSError as error:
            print(f"no memory cgroup: {error}")
            sys.exit(SKIPPED)
        yield folder, f"memory.{peak}"
    finally:
        with contextlib.suppress(OSError):
            folder.rmdir()


@contextlib.contextmanager
def broker(options, group, name, *flags):
    """Yields the process of a broker in the cgroup `group`."""
    command = ["sh", "-c", f'echo $$ >{group}/cgroup.procs && exec "$@"', "sh", options.thalweg,
               "serve", "--data-dir", f"{options.folder}/{name}", "--allow-buffered", *flags]
    with open(f"{options.folder}/{name}.log", "wb") as log:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def await_true(process, what, condition):
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        assert process.poll() is None, f"the broker ended with {process.returncode}: {what}"
        with contextlib.suppress(OSError):
            if condition():
                return
        assert time.monotonic() < deadline, f"timeout: {what}"
        time.sleep(POLL_S)


def metric(port, name):
    """The sum of a metric's samples."""
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as page:
        lines = page.read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(name + "{"))


def write(config, topic, size, count):
    """Writes each record as a batch of its own, and checks that all are acknowledged."""
    producer = Producer({**config, "batch.num.messages": 1, "message.max.bytes": 8 * MIB,
                         "queue.buffering.max.kbytes": MIB})
    value, errors = os.urandom(size), []
    for number in range(count):
        producer.produce(topic, value, partition=number % PARTITIONS,
                         on_delivery=lambda error, _: errors.append(error))
    producer.flush(TIMEOUT_S)
    assert errors == [None] * count, f"{topic}: {len(errors)} of {count}, {set(map(str, errors))}"


def read_backlog(config):
    consumer = Consumer({**config, "group.id": "unused", "enable.auto.commit": False,
                         "fetch.queue.backoff.ms": 10})
    consumer.assign([TopicPartition(topic, it, 0) for topic in BACKLOG for it in range(PARTITIONS)])
    left = sum(size * count for size, count in BACKLOG.values())
    deadline = time.monotonic() + TIMEOUT_S
    while left > 0 and time.monotonic() < deadline:
        left -= sum(len(it) for it in consumer.consume(100, POLL_S) if not it.error())
    consumer.close()
    assert left == 0, f"{left} bytes of the backlog were not read"


def fetch_frame(rng):
    """A Fetch of version 4 for 50 MiB of a random topic, from random offsets."""
    topic = rng.choice(list(BACKLOG))
    end = BACKLOG[topic][1] // PARTITIONS
    body = struct.pack(">hhih", 1, 4, 0, -1)
    body += struct.pack(">iiiib", -1, rng.choice([0, 500, 600_000]), 1, 50 * MIB, 0)
    body += struct.pack(">ih", 1, len(topic)) + topic.encode() + struct.pack(">i", PARTITIONS)
    for partition in rng.sample(range(PARTITIONS), PARTITIONS):
        body += struct.pack(">iqi", partition, rng.randrange(end), rng.choice([MIB, 50 * MIB]))
    return struct.pack(">i", len(body)) + body


def stall(sockets, port, rng, count):
    """Opens `count` connections that fetch and do not read, and as many idle ones."""
    api_versions = struct.pack(">ihhih", 10, 18, 0, 0, -1)
    for _ in range(count):
        for frames in (fetch_frame(rng) * rng.choice([1, 1, 3]), api_versions):
            connection = sockets.enter_context(socket.socket())
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 14)
            connection.connect(("127.0.0.1", port))
            connection.sendall(frames)


def check_load(options, process, port, metrics):
    rng = random.Random(options.seed)
    config = {"bootstrap.servers": f"127.0.0.1:{port}", "log_level": 0}
    await_true(process, "its start", lambda: metric(metrics, "thalweg_memory_budget_bytes") > 0)
    assert metric(metrics, "thalweg_memory_budget_bytes") == options.mib * MIB
    admin, large = AdminClient(config), {"max.message.bytes": str(7 * MIB)}
    topics = [NewTopic(it, PARTITIONS, config=large if it == "large" else {})
              for it in [*BACKLOG, "live"]]
    for created in admin.create_topics(topics).values():
        created.result(TIMEOUT_S)
    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as sockets:
        def complete(what, jobs):
            await_true(process, what, lambda: all(job.done() for job in jobs))
            for job in jobs:
                job.result()

        complete("the backlog", [pool.submit(write, config, it, *BACKLOG[it]) for it in BACKLOG])
        jobs = [pool.submit(read_backlog, config)]
        for _ in range(WAVES):
            jobs.append(pool.submit(write, config, "live", 900_000, 20))
            stall(sockets, port, rng, options.stalled // WAVES)
            time.sleep(WAVE_PAUSE_S)
        complete("the clients beside stalled consumers", jobs)
        assert metric(metrics, "thalweg_fetch_memory_timeouts_total") > 0, "memory was never short"
    await_true(process, "the release of all responses",
               lambda: metric(metrics, "thalweg_response_memory_bytes") == 0)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("thalweg")
    parser.add_argument("folder")
    for name, default in [("--mib", 256), ("--stalled", 400), ("--seed", 1)]:
        parser.add_argument(name, type=int, default=default)
    options = parser.parse_args()
    print(f"seed {options.seed}", flush=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    port, console, metrics = free_ports(3)
    flags = ["--listen", f"127.0.0.1:{port}", "--console", f"127.0.0.1:{console}",
             "--metrics", f"127.0.0.1:{metrics}"]

    with cgroup(128) as (group, _), broker(options, group, "refused", *flags) as process:
        assert process.wait(TIMEOUT_S) == os.EX_UNAVAILABLE
        assert "at least 160" in Path(options.folder, "refused.log").read_text()
    with cgroup(options.mib) as (group, peak), broker(options, group, "capped", *flags) as process:
        check_load(options, process, port, metrics)
        with contextlib.suppress(OSError):
            print(f"peak: {int((group / peak).read_text()) // MIB} of {options.mib} MiB")


if __name__ == "__main__":
    main()
