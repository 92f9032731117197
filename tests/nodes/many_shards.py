"""Counts flushes, wake-ups, cache use and zero-copy sends of a real broker with 1 to 32 shards.

    many_shards.py THALWEG FOLDER

The threads share the machine's cores, so the script asserts counts and measures no speed.
"""

import os
import random
import re
import resource
import struct
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from queue import SimpleQueue

from harness import SingleNode
from raw_client import (
    Connection,
    array,
    batch,
    create_topic_frame,
    frame,
    number_at,
    produce_errors,
    produce_frame,
    string,
)

MIB = 1 << 20
#: A shard's equal part of the cache.
SHARE_MIB = 160
#: What a shard caches at most without a reader: its floor, and a step for the indexes.
UNREAD_MIB = 80
LAG_MIB = 150
#: `LimitMEMLOCK` of the systemd unit.
SHIPPED_LOCKED_BYTES = 2 << 30
CORES = (1, 2, 32)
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


def fetch_frame(topic, offsets, wait_ms=0, bytes_max=1):
    """A Fetch of version 4 from an offset of each partition, for at least one batch."""
    partitions = array(struct.pack(">iqi", *it, bytes_max) for it in offsets.items())
    head = struct.pack(">iiiib", -1, wait_ms, 1, bytes_max, 0)
    return frame(1, 4, head + array([string(topic) + partitions]))


def high_watermarks(response):
    """The high watermark of each partition in the response to a `fetch_frame`."""
    at, found = 14 + number_at(response, 8), {}
    while at < len(response):
        partition, error, end, _, aborted, length = struct.unpack_from(">ihqqii", response, at)
        assert error == 0 and aborted <= 0
        found[partition] = end
        at += 30 + max(length, 0)
    return found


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
        connection.call(create_topic_frame("sent", cores, shards=cores))
        for partition in range(cores):
            response = connection.call(produce_frame("sent", [partition], records))
            assert produce_errors(response) == [0]
    received = 0
    for partition in range(cores):
        with Connection(node.port) as connection:
            for _ in range(FETCHES):
                received += len(connection.call(fetch_frame("sent", {partition: 0})))
    assert received > cores * FETCHES * response_bytes
    node.until("nearly all bytes went into zero-copy sends",
               lambda: submitted() >= 0.95 * received, lambda: (submitted(), received))
    return min(submitted() / received, 1)


def cache_mib(node):
    """Returns the most that a shard caches without a reader, and what it caches for a late one."""
    request, written = produce_frame("busy", [0], batch(b"c" * (MIB // 4))), 0
    with Connection(node.port) as connection:
        connection.call(create_topic_frame("busy", 1))

        def write_16_mib():
            nonlocal written
            for response in connection.call_all([request] * 64):
                assert produce_errors(response) == [0]
            written += 64
            cached = node.samples("thalweg_cache_bytes")
            assert sum(cached) <= node.cache_mib * MIB, cached
            return max(cached) // MIB

        def write_and_read_late():
            connection.call(fetch_frame("busy", {0: written - 4 * LAG_MIB}))
            cached = write_16_mib()
            return cached if cached > SHARE_MIB else None

        unread = max(write_16_mib() for _ in range(SHARE_MIB // 16))
        return unread, node.until("the cache grows for a late reader", write_and_read_late,
                                  lambda: node.samples("thalweg_cache_bytes"))


def count_fetch_responses(node, progress):
    """Follows all partitions of the pipeline, puts the number of records into the queue `progress`
    after each response, and returns the responses for each request of the second half. Before that,
    the move of the connection to the topic's shard ends one wait with an empty response."""
    offsets, responses = dict.fromkeys(range(64), 0), 0
    with Connection(node.port) as connection:
        while sum(offsets.values()) < 13 * REQUESTS:
            request = fetch_frame("pipeline", offsets, wait_ms=10_000, bytes_max=50 * MIB)
            responses += sum(offsets.values()) >= 13 * REQUESTS // 2
            offsets = high_watermarks(connection.call(request))
            progress.put(sum(offsets.values()))
    return responses / (REQUESTS // 2)


def fan_out(node):
    """Returns the flushes, wake-ups and fetch responses of a request with 13 batches."""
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
    progress = SimpleQueue()
    with Connection(node.port) as connection, ThreadPoolExecutor() as threads:
        connection.call(create_topic_frame("pipeline", 64))
        before, staged = counts(), entries()
        responses = threads.submit(count_fetch_responses, node, progress)
        for sent, request in enumerate(requests, 1):
            assert produce_errors(connection.call(request)) == [0] * 13
            # A consumer that fell behind would get several requests' records in one response.
            while progress.get(timeout=30) < 13 * sent:
                pass
        sleeps = counts()[1]
    node.until("the metrics count all batches", lambda: entries() >= staged + 13 * REQUESTS)
    return (counts()[0] - before[0]) / REQUESTS, (sleeps - before[1]) / REQUESTS, responses.result()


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
            # This comes before any fetch, because the cache would wait for that consumer.
            unread, late = cache_mib(node)
            flushes, wake_ups, responses = fan_out(node)
            print(f"{cores} cores: {flushes:.2f} flushes, {wake_ups:.1f} wake-ups and "
                  f"{responses:.2f} fetch responses for a request")
            assert flushes <= 1.1 and wake_ups <= 10 and responses <= 1.0
            share = zero_copy_share(node, cores, response_bytes)
            print(f"{cores} cores: {share:.1%} of the fetched bytes in zero-copy sends; a cache of "
                  f"{unread:.0f} MiB without readers, and {late:.0f} for a late one", flush=True)
            assert unread <= UNREAD_MIB


main(*sys.argv[1:])
