"""Compares tiered storage with that of Kafka, whose plugin is LocalTieredStorage.

    tiered_beside_kafka.py THALWEG FOLDER JARS PLUGIN
"""

import os
import re
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaException
from confluent_kafka.admin import (
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
    ResourceType,
)
from harness import TIMEOUT_S, wait_for
from kafka_nodes import TieredKafka
from mirror_sides import Side, eventually, list_offset, local_start
from tiered_alike import node_with_store

Configs = dict[str, str]

INVALID_CONFIG = 40
ON, OFF = {"remote.storage.enable": "true"}, {"remote.storage.enable": "false"}
NO_COPY = {"remote.log.copy.disable": "true"}
#: The configs of a new topic, and the error of its creation.
CREATIONS: list[tuple[Configs, int]] = [
    (ON, 0),
    (ON | {"cleanup.policy": ""}, 0),
    (ON | {"cleanup.policy": "compact"}, INVALID_CONFIG),
    (ON | {"cleanup.policy": "compact,delete"}, INVALID_CONFIG),
    (ON | {"retention.ms": "5", "local.retention.ms": "5"}, 0),
    (ON | {"retention.ms": "5", "local.retention.ms": "6"}, INVALID_CONFIG),
    (ON | {"retention.ms": "5", "local.retention.ms": "-1"}, INVALID_CONFIG),
    (ON | {"retention.ms": "-1", "local.retention.ms": "-1"}, 0),
    (ON | {"retention.bytes": "5", "local.retention.bytes": "6"}, INVALID_CONFIG),
    (ON | {"retention.bytes": "5", "local.retention.bytes": "-1"}, INVALID_CONFIG),
    (ON | {"local.retention.bytes": "6"}, 0),
    (ON | {"local.retention.ms": "-3"}, INVALID_CONFIG),
    (OFF | {"retention.ms": "5", "local.retention.ms": "6"}, 0),
    (ON | NO_COPY, 0),
    (ON | NO_COPY | {"local.retention.ms": "5"}, INVALID_CONFIG),
    ({"remote.storage.enable": "maybe"}, INVALID_CONFIG),
]
#: The configs of a topic, a change of them, and its error.
CHANGES: list[tuple[Configs, Configs, int]] = [
    ({}, ON, 0),
    ({"cleanup.policy": "compact"}, ON, INVALID_CONFIG),
    (ON, {"cleanup.policy": "compact"}, INVALID_CONFIG),
    (ON, OFF, INVALID_CONFIG),
    (ON, OFF | {"remote.log.delete.on.disable": "true"}, 0),
    (ON | {"local.retention.ms": "9"}, {"retention.ms": "8"}, INVALID_CONFIG),
    (ON | {"local.retention.ms": "9"}, NO_COPY, INVALID_CONFIG),
    (ON | {"local.retention.ms": "9"}, NO_COPY | {"local.retention.ms": "-2"}, 0),
]
EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD = -2, -4, -5, -6
RECORDS = 300


def error_of(future: Any) -> int:
    try:
        future.result(TIMEOUT_S)
    except KafkaException as error:
        return int(error.args[0].code())
    return 0


def create(side: Side, name: str, configs: Configs) -> int:
    return error_of(side.admin.create_topics([NewTopic(name, 1, 1, config=configs)])[name])


def change(side: Side, name: str, configs: Configs, changes: Configs) -> int:
    side.create(name, 1, configs)
    entries = [ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
               for key, value in changes.items()]
    resource = ConfigResource(ResourceType.TOPIC, name, incremental_configs=entries)
    return error_of(side.admin.incremental_alter_configs([resource])[resource])


def compare_configs(sides: list[Side]) -> None:
    for number, (configs, expected) in enumerate(CREATIONS):
        errors = [create(side, f"created-{number}", configs) for side in sides]
        assert errors == [expected] * 2, f"Kafka and Thalweg answer {errors} to {configs}"
    for number, (configs, changes, expected) in enumerate(CHANGES):
        errors = [change(side, f"changed-{number}", configs, changes) for side in sides]
        assert errors == [expected] * 2, f"they answer {errors} to {changes} on {configs}"
    print(f"{len(CREATIONS) + len(CHANGES)} configs get the same errors", flush=True)


def offsets(side: Side, topic: str) -> list[tuple[int, ...]]:
    """Returns the error and the offset of each special timestamp."""
    stamps = EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD
    return [list_offset(side, topic, it)[::2] for it in stamps]


def compare_offsets(sides: list[Side]) -> None:
    def agree(topic: str, *expected: int) -> None:
        for name, side in zip(("Kafka", "Thalweg"), sides, strict=True):
            found: Callable[[], object] = partial(offsets, side, topic)
            wanted = [(0, it) for it in expected]
            wait_for(f"{name} lists {expected} for {topic}", partial(equals, found, wanted),
                     describe=found)

    for side in sides:
        side.create("untiered")
        side.write("untiered", range(3))
        side.create("t", 1, ON | {"retention.ms": "-1", "local.retention.ms": "-1",
                                  "segment.bytes": str(1 << 20)})
    agree("untiered", 0, 0, -1, -1)
    agree("t", 0, 0, -1, -1)
    for side in sides:
        side.write("t", range(3))
    agree("t", 0, 0, -1, 0)

    # Kafka closes the active segment too once all its records are past the local retention.
    for side in sides:
        write_old(side, "t")
        side.set_config("t", "local.retention.ms", 1)
    end = 3 + RECORDS
    agree("t", 0, end, end - 1, -1)
    for side in sides:
        keep_locally(side, "t")
        side.write("t", range(3))
        side.delete_records("t", 7)
    agree("t", 7, end, end - 1, end)
    print("ListOffsets agrees before and after uploads", flush=True)


def equals(read: Callable[[], object], expected: object) -> bool:
    return read() == expected


def keep_locally(side: Side, topic: str) -> None:
    """Kafka's controller responds before its broker has the config, and stops moving records."""
    side.set_config(topic, "local.retention.ms", -1)
    eventually("the broker has the config",
               lambda: side.configs(topic)["local.retention.ms"] == "-1")


def write_old(side: Side, topic: str) -> None:
    producer = side.producer({"compression.type": "zstd", "batch.size": 50_000})
    for _ in range(RECORDS):
        producer.produce(topic, os.urandom(10_000), timestamp=time.time_ns() // 10**6 - 60_000)
    assert producer.flush(TIMEOUT_S) == 0


def check_dump(kafka: TieredKafka, side: Side, bucket: Path, folder: Path) -> None:
    """kafka-dump-log.sh finds each record of a topic in its objects, without their footers."""
    earlier = set(bucket.glob("*/*/*.log"))
    side.create("dumped", 1, ON | {"segment.bytes": 1 << 20})
    producer = side.transactional("dumped")
    producer.begin_transaction()
    side.write("dumped", range(3), producer=producer)
    producer.abort_transaction(TIMEOUT_S)
    write_old(side, "dumped")
    end = 3 + 1 + RECORDS
    side.set_config("dumped", "local.retention.ms", 1)
    eventually("the records move", lambda: local_start(side, "dumped") == end)
    files = []
    for path in sorted(set(bucket.glob("*/*/*.log")) - earlier):
        content = path.read_bytes()
        [length] = struct.unpack(">I", content[-16:-12])
        files.append(folder / f"{path.name[:20]}.log")
        files[-1].write_bytes(content[:-16 - length])

    line = kafka.program("org.apache.kafka.tools.DumpLogSegments", "--deep-iteration",
                         "--files", ",".join(map(str, files)))
    dump = subprocess.run(line, capture_output=True, text=True, check=True, timeout=TIMEOUT_S)

    assert len(files) > 1, files
    assert [int(it) for it in re.findall(r"(?m)^\| offset: (\d+)", dump.stdout)] == [*range(end)]
    assert set(re.findall(r"isvalid: (\w+)", dump.stdout)) == {"true"}
    assert "ABORT" in dump.stdout and "invalid bytes" not in dump.stdout + dump.stderr
    print(f"Kafka's tool reads {end} offsets from {len(files)} objects", flush=True)


def main(thalweg: str, folder: str, jars: str, plugin: str) -> None:
    with (node_with_store(thalweg, f"{folder}/thalweg") as node,
          TieredKafka(thalweg, f"{folder}/kafka", jars, plugin) as kafka):
        node.await_ready()
        sides = [Side(kafka.servers), Side(node.servers)]
        compare_offsets(sides)
        check_dump(kafka, sides[1], Path(node.folder, "bucket"), Path(folder))
        compare_configs(sides)


if __name__ == "__main__":
    main(*sys.argv[1:])
