"""Lets a broker write the objects in tests/fixtures/tier-1, and records what a consumer reads.

    tiered_fixture.py THALWEG FOLDER FIXTURE

It is run once for each version of the format. tiered_commands.py relies on the offsets below.
"""

import shutil
import signal
import sys
from pathlib import Path

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from tiered_harness import TieredCluster

TOPIC = "orders"


def send(producer: Producer, partition: int, kind: str, count: int) -> None:
    for number in range(count):
        producer.produce(TOPIC, f"{kind} {number} " + "." * 20, f"k{number}", partition=partition)
    assert producer.flush(30) == 0


def begin(node: TieredCluster, name: str, partition: int, kind: str) -> Producer:
    """Returns a producer whose open transaction has two records."""
    producer = Producer({"bootstrap.servers": node.servers, "transactional.id": name})
    producer.init_transactions()
    producer.begin_transaction()
    send(producer, partition, kind, 2)
    return producer


def plain(node: TieredCluster, partition: int) -> None:
    settings = {"bootstrap.servers": node.servers, "compression.type": "gzip", "linger.ms": 1_000}
    producer = Producer(settings)
    producer.list_topics(TOPIC)
    send(producer, partition, "plain", 10)


def move(node: TieredCluster, partition: int, end: int) -> None:
    node.run("config", "set", "--topic", TOPIC, "local.retention.ms=1")
    node.until(f"offsets below {end} move", lambda: node.local_start(TOPIC, partition) == end,
               lambda: node.local_start(TOPIC, partition))
    node.run("config", "set", "--topic", TOPIC, "local.retention.ms=1h")


def write_spanning_transactions(node: TieredCluster) -> None:
    """Partition 0 starts within a batch. The abort of offsets 10 and 11 is in the next object."""
    plain(node, 0)
    move(node, 0, 10)
    first, second = begin(node, "a", 0, "aborted"), begin(node, "b", 0, "committed")
    first.abort_transaction()
    move(node, 0, 12)
    second.commit_transaction()
    move(node, 0, 16)
    begin(node, "a", 0, "committed").commit_transaction()
    move(node, 0, 19)
    admin = AdminClient({"bootstrap.servers": node.servers})
    for deletion in admin.delete_records([TopicPartition(TOPIC, 0, 3)]).values():
        deletion.result()


def write_superseded_object(node: TieredCluster) -> None:
    """Partition 1 is uploaded twice, and ends before the markers of its last two transactions."""
    def restart(source: str, target: str) -> None:
        node.end([1], signal.SIGTERM)
        shutil.rmtree(target, ignore_errors=True)
        shutil.copytree(source, target)
        node.start(1)
        node.await_ready()

    plain(node, 1)
    restart(node.data(1), f"{node.folder}/backup")
    move(node, 1, 10)
    restart(f"{node.folder}/backup", node.data(1))
    first, second = begin(node, "a", 1, "committed"), begin(node, "b", 1, "aborted")
    begin(node, "c", 1, "open")
    first.commit_transaction()
    second.abort_transaction()
    move(node, 1, 14)


def main(thalweg: str, folder: str, fixture: str) -> None:
    url = f"file://{Path(fixture).absolute()}/bucket"
    with TieredCluster(thalweg, folder, 1, {"remote.log.storage.url": url}) as node:
        node.await_ready()
        node.create_tiered(TOPIC, 2, local_retention_ms=3_600_000)
        write_spanning_transactions(node)
        write_superseded_object(node)
        Path(fixture, "expected.jsonl").write_text(node.run(
            "consume", TOPIC, "--from-beginning", "--until-end", "--isolation-level",
            "read_committed", "--format", "json"), encoding="utf-8")


main(*sys.argv[1:])
