"""A tiered topic moves from Kafka onto a volume of a quarter of its size.

    unshare --mount python tiered_move.py THALWEG FOLDER JARS PLUGIN

Uploads are throttled until the mirror has filled the volume, so it has to outlast a full disk. The
script needs root, and exits with 77 if it cannot mount.
"""

import os
import random
import re
import sys
from pathlib import Path

from harness import TIMEOUT_S, SingleNode
from kafka_nodes import TieredKafka
from mirror_commands import Mirror
from mirror_sides import Side, await_copied, eventually, local_start
from small_volume import volume

VOLUME_BYTES = 256 << 20
RECORD_BYTES = 1 << 15
RECORDS = 4 * VOLUME_BYTES // RECORD_BYTES
PARTITIONS = 4
TOPIC = "events"
TIERING = {"remote.storage.enable": "true", "local.retention.bytes": str(4 << 20)}
UPLOAD_RATE = "remote.log.manager.copy.max.bytes.per.second"


class Node(SingleNode):
    mode = ("--cores", "1", "--console", "off")

    def data_options(self) -> list[str]:
        return ["--data-dir", f"{self.folder}/volume/data"]

    def is_full(self) -> bool:
        return bool(re.search(r"(?m)^thalweg_journal_full\S* 1$", self.get("/metrics")[1]))


def value_of(number: int) -> bytes:
    return number.to_bytes(4) + random.Random(number % 64).randbytes(RECORD_BYTES - 4)


def fill(source: Side) -> None:
    source.create(TOPIC, PARTITIONS, TIERING | {"segment.bytes": 16 << 20})
    producer = source.producer()
    for number in range(RECORDS):
        producer.produce(TOPIC, value_of(number), partition=number % PARTITIONS)
        if number % 1_000 == 0:
            assert producer.flush(TIMEOUT_S) == 0
    assert producer.flush(TIMEOUT_S) == 0
    assert source.ends(TOPIC) == [RECORDS // PARTITIONS] * PARTITIONS
    eventually("Kafka has most records only in its remote tier", lambda: all(
        local_start(source, TOPIC, it) > 0.8 * RECORDS / PARTITIONS for it in range(PARTITIONS)))


def check_records(target: Side) -> None:
    for partition in range(PARTITIONS):
        records = target.read(TOPIC, partition)
        assert [it.offset for it in records] == [*range(RECORDS // PARTITIONS)], partition
        for it in records:
            assert it.value == value_of(it.offset * PARTITIONS + partition), (partition, it.offset)


def main(thalweg: str, folder: str, jars: str, plugin: str) -> None:
    os.mkdir(bucket := Path(folder, "bucket"))
    store = ["--override", f"remote.log.storage.url=file://{bucket}"]
    with (volume(folder, VOLUME_BYTES), Node(thalweg, folder, store) as node,
          TieredKafka(thalweg, f"{folder}/kafka", jars, plugin) as kafka):
        node.await_ready()
        source, target = Side(kafka.servers), Side(node.servers)
        mirror = Mirror(thalweg, folder, source.servers, target.servers)
        fill(source)
        assert "tiered" not in mirror.succeeds("check")
        node.run("config", "set", "--all-brokers", f"{UPLOAD_RATE}={4 << 20}")

        with mirror.running() as process:
            node.until("the volume is full", node.is_full)
            process.await_output("KAFKA_STORAGE_ERROR")
            node.run("config", "set", "--all-brokers", f"{UPLOAD_RATE}={1 << 40}")
            await_copied(source, target, TOPIC)
            mirror.await_no_lag()

        assert TIERING.items() <= target.configs(TOPIC).items()
        print(mirror.succeeds("verify"), flush=True)
        # A copy has no retention, so it accepts a local limit above the source's total one.
        retention_ms = source.configs(TOPIC)["retention.ms"]
        target.set_config(TOPIC, "local.retention.ms", 2 * int(retention_ms))
        mirror.succeeds("promote", TOPIC)
        assert target.configs(TOPIC)["local.retention.ms"] == retention_ms
        check_records(target)
        assert target.write(TOPIC, ["new"]) == [RECORDS // PARTITIONS]
        stored = sum(it.stat().st_size for it in bucket.glob("*/*/*.log"))
        print(f"{stored >> 20} MiB are in the bucket, beside a volume of {VOLUME_BYTES >> 20} MiB")


if __name__ == "__main__":
    main(*sys.argv[1:])
