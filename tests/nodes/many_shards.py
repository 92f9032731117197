"""Counts flushes, wake-ups, cache use and zero-copy sends of a real broker with 1, 8 and 32 shards.

    many_shards.py THALWEG FOLDER

The threads share the machine's cores, so the script asserts counts and measures no speed.
"""

import os
import random
import re
import resource
import struct
import sys
from contextlib import ExitStack
from pathlib import Path

from harness import SingleNode
from raw_client import (
    Connection,
    array,
    batch,
    create_topic_frame,
    frame,
    produce_errors,
    produce_frame,
    string,
)

MIB = 1 << 20
#: A shard's equal part of the cache. An idle shard keeps 128 MiB of it.
SHARE_MIB = 160
BUSY_MIB = 256
#: `LimitMEMLOCK` of the systemd unit.
SHIPPED_LOCKED_BYTES = 2 << 30
CORES = (1, 8, 32)
FETCHES = 20
REQUESTS = 2_000


class Node(SingleNode):
    def __init__(self, thalweg, folder, cores):
        os.mkdir(folder)
        self.cache_mib = SHARE_MIB * max(cores, 8)
        # On loopback the kernel copies anyway, which would end zero-copy sends with `auto`.
        settings = (f"cache.bytes={self.cache_mib * MIB}", "zero.copy.send=on")
        super().__init__(thalweg, folder, [word for it in settings for word in ("--override", it)])
        self.mode = ("--dev", "--console", "off", "--cores", str(cores))
        self.port = int(self.addresses[1].rsplit(":", 1)[1])

    def samples(self, name):
        lines = self.get("/metrics")[1].splitlines()
        return [float(line.split()[-1]) for line in lines if line.startswith(name + "{")]


def fetch_frame(topic, partition):
    """A Fetch of version 4 for the first batch of a partition."""
    partitions = array([struct.pack(">iqi", partition, 0, 1)])
    return frame(1, 4, struct.pack(">iiiib", -1, 0, 0, 1, 0) + array([string(topic) + partitions]))


def raise_locked_memory():
    """Sets the unit's limit for the brokers, or the highest one allowed. Returns that limit."""
    _, hard = resource.getrlimit(resource.RLIMIT_MEMLOCK)
    is_enough = hard == resource.RLIM_INFINITY or hard >= SHIPPED_LOCKED_BYTES
    limit = SHIPPED_LOCKED_BYTES if is_enough else hard
    resource.setrlimit(resource.RLIMIT_MEMLOCK, (limit, hard))
    return limit


def zero_copy_share(node, cores, response_bytes):
    """Fetches from every shard, and returns the share of the bytes in zero-copy sends."""
    def submitted():
        names = "thalweg_send_zero_copy_bytes_total", "thalweg_send_fallback_bytes_total"
        return sum(sum(node.samples(name)) for name in names)

    records = batch(b"z" * response_bytes)
    with Connection(node.port) as connection:
        connection.call(create_topic_frame("sent", cores))
        for partition in range(cores):
            response = connection.call(produce_frame("sent", [partition], records))
            assert produce_errors(response) == [0]
    received = 0
    for partition in range(cores):
        with Connection(node.port) as connection:
            for _ in range(FETCHES):
                received += len(connection.call(fetch_frame("sent", partition)))
    assert received > cores * FETCHES * response_bytes
    node.until("nearly all bytes went into zero-copy sends",
               lambda: submitted() >= 0.95 * received, lambda: (submitted(), received))
    return min(submitted() / received, 1)


def busy_cache_mib(node):
    """Writes to one partition until its shard caches more than a share, and returns the MiB."""
    request = produce_frame("busy", [0], batch(b"c" * (MIB // 4)))
    with Connection(node.port) as connection:
        connection.call(create_topic_frame("busy", 1))

        def write_and_measure():
            for response in connection.call_all([request] * 64):
                assert produce_errors(response) == [0]
            cached = node.samples("thalweg_cache_bytes")
            assert sum(cached) <= node.cache_mib * MIB, cached
            return max(cached) // MIB if max(cached) >= BUSY_MIB * MIB else None

        return node.until("the busy shard caches more than a share", write_and_measure,
                          lambda: node.samples("thalweg_cache_bytes"))


def fan_out(node):
    """Returns the flushes and wake-ups of a request with 13 batches for 64 partitions."""
    def counts():
        tasks = Path(f"/proc/{node.processes[1].pid}/task").glob("*/status")
        sleeps = re.findall(r"\svoluntary_ctxt_switches:\s*(\d+)",
                            "".join(it.read_text() for it in tasks))
        return sum(node.samples("thalweg_journal_flushes_total")), sum(map(int, sleeps))

    def entries():
        return sum(node.samples("thalweg_journal_entries_total"))

    chance, records = random.Random(1), batch(b"p" * 100)
    requests = [produce_frame("pipeline", chance.sample(range(64), 13), records)
                for _ in range(REQUESTS)]
    with Connection(node.port) as connection:
        connection.call(create_topic_frame("pipeline", 64))
        before, staged = counts(), entries()
        for request in requests:
            assert produce_errors(connection.call(request)) == [0] * 13
        sleeps = counts()[1]
    node.until("the metrics count all batches", lambda: entries() >= staged + 13 * REQUESTS)
    return (counts()[0] - before[0]) / REQUESTS, (sleeps - before[1]) / REQUESTS


def check_connections_spread(node, cores):
    with ExitStack() as connections:
        for _ in range(2 * cores):
            connections.enter_context(Connection(node.port)).call(frame(18, 0, b""))
        node.until("every shard has two connections",
                   lambda: node.samples("thalweg_connections") == [2] * cores,
                   lambda: node.samples("thalweg_connections"))


def main(thalweg, folder):
    locked_bytes = raise_locked_memory()
    # Sends may hold a quarter of the limit. A response takes at most half of a core's part.
    response_bytes = min(locked_bytes // 4 // max(CORES) // 2, MIB // 2)
    print(f"{locked_bytes // MIB} MiB of locked memory, responses of {response_bytes >> 10} KiB")
    for cores in CORES:
        with Node(thalweg, f"{folder}/cores-{cores}", cores) as node:
            node.await_ready()
            node.until("no connection is open", lambda: not any(node.samples("thalweg_connections")))
            check_connections_spread(node, cores)
            flushes, wake_ups = fan_out(node)
            print(f"{cores} cores: {flushes:.2f} flushes and {wake_ups:.1f} wake-ups for a request")
            assert flushes <= 2.1 and wake_ups <= 10
            share = zero_copy_share(node, cores, response_bytes)
            cached = busy_cache_mib(node)
            print(f"{cores} cores: {share:.1%} of the fetched bytes in zero-copy sends; "
                  f"the busy shard caches {cached:.0f} of {node.cache_mib} MiB", flush=True)


main(*sys.argv[1:])
