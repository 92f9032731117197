"""Forty consumers read a topic from MinIO, through a broker in a cgroup of 256 MiB.

    tiered_memory.py THALWEG FOLDER MINIO

Each has a partition of its own, so they share no cached chunk, and together these exceed the cap.
The script needs root, and exits with 77 if it cannot make a memory cgroup.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition
from harness.processes import Command
from memory_cap import SMALL_MIB, Peak, cgroup
from raw_client import Connection, batch, produce_errors, produce_frame
from tiered_harness import Minio, TieredCluster

TOPIC = "events"
PARTITIONS = range(40)
BATCHES = 512
VALUE = b"v" * 16_000
FETCHED = "thalweg_remote_fetched_bytes_total"


class CappedNode(TieredCluster):
    """A standalone node with the defaults of a small machine, in the cgroup `group`."""

    mode = ("--allow-buffered",)
    shards = 1
    group: Path

    def launch(self, node: int, command: Command) -> None:
        enter = f'echo $$ >{self.group}/cgroup.procs && exec "$@"'
        super().launch(node, ["sh", "-c", enter, "sh", *command])


def fill(node: CappedNode) -> None:
    node.create_tiered(TOPIC, len(PARTITIONS), segment_bytes=1 << 30)
    request = produce_frame(TOPIC, PARTITIONS, batch(VALUE))
    with Connection(int(node.servers.rsplit(":", 1)[1])) as connection:
        for _ in range(BATCHES):
            assert not any(produce_errors(connection.call(request)))
    node.until("all records move",
               lambda: all(node.local_start(TOPIC, it) == BATCHES for it in PARTITIONS),
               lambda: [node.local_start(TOPIC, it) for it in PARTITIONS])


def replay(node: CappedNode) -> None:
    settings = {"bootstrap.servers": node.servers, "group.id": "unused", "log_level": 0,
                "enable.auto.commit": False}
    consumers = [Consumer(settings) for _ in PARTITIONS]
    offsets = [0 for _ in PARTITIONS]
    for partition, consumer in enumerate(consumers):
        consumer.assign([TopicPartition(TOPIC, partition, 0)])

    def have_finished() -> bool:
        for partition, consumer in enumerate(consumers):
            for record in consumer.consume(BATCHES, 0):
                assert (record.offset(), record.value()) == (offsets[partition], VALUE)
                offsets[partition] += 1
        return min(offsets) == BATCHES

    node.until("all consumers finish", have_finished, lambda: offsets)
    with ThreadPoolExecutor(len(consumers)) as pool:
        pool.map(Consumer.close, consumers)


def main(thalweg: str, folder: str, minio: str) -> None:
    total = len(PARTITIONS) * BATCHES * len(VALUE)
    assert total > SMALL_MIB << 20
    with cgroup(SMALL_MIB) as (group, peak_file), Minio(minio, folder) as store:
        peak, node = Peak(group / peak_file), CappedNode(thalweg, folder, 1, store)
        node.group = group
        with node:
            node.await_ready()
            fill(node)
            print(f"{total >> 20} MiB moved: a peak of {peak.mib()} MiB", flush=True)
            started = time.monotonic()
            replay(node)
            seconds = time.monotonic() - started
            # A shard's metrics are up to 0.1 s old, so they can lack the last requests.
            node.until("all bytes have come from the store", lambda: node.metric(FETCHED) >= total,
                       lambda: (node.metric(FETCHED), total))
            print(f"read in {seconds:.1f} s, with {node.metric(FETCHED) / total:.2f} bytes "
                  f"fetched per byte: a peak of {peak.mib()} MiB")
        assert peak.mib() <= SMALL_MIB


main(*sys.argv[1:])
