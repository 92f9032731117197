"""Starts stored data, and waits until every shard has a new sorted segment.

    kept_sorted.py THALWEG FOLDER

FOLDER is a data directory, or has the data directories n1 to n3. The nodes are stopped afterwards,
so that the next start reads from the sorted files.
"""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

from confluent_kafka import Producer
from harness import TIMEOUT_S, Cluster, SingleNode

PARTITIONS = 12
OPTIONS = ["--override", "offsets.retention.minutes=1000000000",
           "--override", "journal.sort.delay.ms=0", *os.environ.get("BROKER_OPTIONS", "").split()]


class KeptNode(SingleNode):
    def data(self, node):
        return self.folder


def fill(nodes, count):
    """Writes batches of one record, which make the open segments worth sorting."""
    nodes.run("topic", "create", "scattered", "--partitions", PARTITIONS,
              "--config", f"shard.count={PARTITIONS}")
    producer = Producer({"bootstrap.servers": nodes.servers, "batch.num.messages": 1})
    for number in range(count):
        producer.produce("scattered", b"x" * 1000, partition=number % PARTITIONS)
    assert producer.flush(TIMEOUT_S) == 0


def sorted_files(shard):
    def front(path):
        try:
            with open(path, "rb") as file:
                return file.read(4)
        except FileNotFoundError:
            return None
    return {path for path in shard.glob("*.journal") if front(path) == b"TWO2"}


def report(thalweg, *words):
    done = subprocess.run([thalweg, *words, "--output", "json"], capture_output=True, text=True,
                          check=False, timeout=TIMEOUT_S)
    return done.stdout


def main(thalweg, folder):
    is_cluster = os.path.exists(f"{folder}/n3")
    first = Path(folder, "n1" if is_cluster else "")
    manifest = json.loads((first / "manifest.toml").read_text())
    shards = len(manifest["shards"])
    options = [*OPTIONS, "--shards", str(shards)]
    before = {it: sorted_files(it) for it in Path(folder).rglob("shard-*")}
    if is_cluster:
        nodes = Cluster(thalweg, folder, 3, options)
    else:
        nodes = KeptNode(thalweg, folder, options)
    with nodes:
        if is_cluster:
            nodes.await_healthy()
        else:
            nodes.await_ready()
        fill(nodes, shards * manifest.get("segment_bytes", 128 << 20) // 10_000)
        nodes.until("every shard sorts", lambda: all(sorted_files(it) - old for it, old in before.items()))
        nodes.end(nodes.nodes, signal.SIGTERM)
    for node in nodes.nodes:
        found = json.loads(report(thalweg, "inspect", nodes.data(node), "--verify"))
        assert found["damages"] == 0, found
        assert all(any(it["sorted"] for it in shard["segments"]) for shard in found["shards"])


main(*sys.argv[1:])
