"""Three nodes tier to MinIO, and lose nothing when it and they are killed under load.

    tiered_faults.py THALWEG FOLDER MINIO

A producer writes throughout. A group, a share group and a mirror follow it so slowly that they read
from the bucket. At the end all disks are deleted, and `tier restore` brings the topic back.
"""

import contextlib
import json
import os
import shutil
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from harness import TIMEOUT_S, SingleNode, running, wait_for
from tiered_harness import ACCESS_KEY, OPTION, SECRET_KEY, Minio, TieredCluster, get

TOPIC = "events"
PARTITIONS = range(6)
PADDING = b"x" * 1_000
BACKLOG = 24_000
#: Records per second. The readers are slower than the writer until they are told to hurry.
WRITE_RATE, READ_RATE = 600, 200
WRONG_SECRET = "dummy-wrong-secret-9d2c"
CLIENT = {"log_level": 0, "reconnect.backoff.max.ms": 500, "retry.backoff.max.ms": 500}

#: The number in the value of the record at each partition and offset.
Records = dict[tuple[int, int], int]


def note(records: Records, record: Any) -> None:
    number, padding = record.value().split(b" ")
    place = record.partition(), record.offset()
    assert padding == PADDING and records.setdefault(place, int(number)) == int(number), place


class Load:
    """The producer, the group and the share group, each on a thread of `pool`."""

    def __init__(self, cluster: TieredCluster, pool: ThreadPoolExecutor) -> None:
        self.settings: dict[str, Any] = {**CLIENT, "bootstrap.servers": cluster.servers}
        self.acked: Records = {}
        self.read: dict[str, Records] = {"group": {}, "share group": {}}
        self.hurries, self.ends = threading.Event(), threading.Event()
        self.tasks: list[Future[None]] = [pool.submit(self.write)]

    def check(self) -> None:
        for task in self.tasks:
            if task.done():
                task.result()

    def write(self) -> None:
        def on_delivery(error: object, record: Any) -> None:
            assert error is None, error
            note(self.acked, record)

        producer = Producer({**self.settings, "enable.idempotence": True, "linger.ms": 20})
        number = 0
        while not self.hurries.wait(0.05):
            for _ in range(WRITE_RATE // 20 if number else BACKLOG):
                producer.produce(TOPIC, b"%d %b" % (number, PADDING), on_delivery=on_delivery,
                                 partition=number % len(PARTITIONS))
                number += 1
            producer.poll(0)
        assert producer.flush(0 if self.ends.is_set() else TIMEOUT_S) == 0
        assert sorted(self.acked.values()) == list(range(number))

    def read_as_group(self) -> None:
        consumer = Consumer({
            **self.settings, "group.id": "group", "auto.offset.reset": "earliest",
            "queued.max.messages.kbytes": 128, "max.partition.fetch.bytes": 32_768,
            "fetch.queue.backoff.ms": 20, "auto.commit.interval.ms": 500})
        with contextlib.closing(consumer):
            consumer.subscribe([TOPIC])
            self.follow(self.read["group"], lambda: consumer.consume(50, 0.2))

    def read_as_share_group(self) -> None:
        resource = ConfigResource(ConfigResource.Type.GROUP, "shares")
        resource.add_incremental_config(ConfigEntry(
            "share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET))
        admin = AdminClient(self.settings)
        admin.incremental_alter_configs([resource])[resource].result()
        # A long wait at the leaders that have no records left would slow the end of the test.
        settings = {**self.settings, "group.id": "shares", "max.poll.records": 100,
                    "fetch.wait.max.ms": 50}
        with ShareConsumer(settings) as member:
            member.subscribe([TOPIC])
            self.follow(self.read["share group"], lambda: member.poll(0.2))

    def follow(self, records: Records, poll: Callable[[], Any]) -> None:
        while not self.ends.is_set():
            # An error while a node is down is no loss. The final comparison finds any.
            with contextlib.suppress(KafkaException):
                polled = [it for it in poll() if not it.error()]
                for record in polled:
                    note(records, record)
                self.hurries.wait(len(polled) / READ_RATE)


def read_all(servers: str, count: int) -> Records:
    """Reads `count` records of TOPIC from its beginning."""
    consumer = Consumer({**CLIENT, "bootstrap.servers": servers, "group.id": "unused",
                         "enable.auto.commit": False, "fetch.queue.backoff.ms": 20})
    records: Records = {}

    def has_all() -> bool:
        for record in consumer.consume(10_000, 0.1):
            assert not record.error(), record.error()
            note(records, record)
        return len(records) >= count

    with contextlib.closing(consumer):
        consumer.assign([TopicPartition(TOPIC, it, 0) for it in PARTITIONS])
        wait_for(f"{count} records", has_all, poll_s=0, describe=lambda: len(records))
    return records


class Trial:
    def __init__(self, store: Minio, cluster: TieredCluster, target: SingleNode,
                 load: Load) -> None:
        self.store, self.cluster, self.target, self.load = store, cluster, target, load
        #: All that commands have printed, in which no secret may appear.
        self.shown: list[str] = []

    def until(self, what: str, condition: Callable[[], object],
              describe: Callable[[], object] | None = None) -> None:
        def check() -> None:
            self.cluster.assert_alive()
            self.load.check()

        wait_for(what, condition, check=check, describe=describe, poll_s=0.25)

    def moved(self) -> int:
        """Returns the number of records that have left the disks."""
        def starts() -> list[int] | None:
            found = [self.cluster.local_start(TOPIC, it) for it in PARTITIONS]
            return found if min(found) >= 0 else None

        # Leaders also change some time after a restart, when a node takes its partitions back.
        return sum(self.cluster.until("every partition has a leader", starts))

    def positions(self) -> dict[str, int]:
        done = self.target.attempt("topic", "describe", TOPIC, "--output", "json")
        topics = json.loads(done.stdout) if done.returncode == 0 else []
        mirrored = sum(it["end_offset"] or 0 for topic in topics for it in topic["partitions"])
        return {"mirror": mirrored} | {name: len(it) for name, it in self.load.read.items()}

    def await_remote_work(self) -> None:
        """Waits until records move, and each reader gets more of those that are in the bucket."""
        moved, before = self.moved(), self.positions()
        self.until("records move", lambda: self.moved() > moved, self.status)
        self.until("the readers advance",
                   lambda: all(it > before[name] for name, it in self.positions().items()),
                   lambda: (before, self.positions()))
        assert max(self.positions().values()) < self.moved(), "a reader has reached the disks"

    def status(self) -> str:
        self.shown.append(self.cluster.status_text(self.cluster.servers))
        return self.shown[-1]

    def expect_outage(self, causes: dict[int, str]) -> None:
        """Checks that these nodes name their causes, and that the producer goes on."""
        cluster = self.cluster
        for node, cause in causes.items():
            def is_named(node: int = node, cause: str = cause) -> bool:
                is_held = cluster.metric("thalweg_cleanup_held", "remote_store", [node]) > 0
                return is_held and cause in self.status()

            def has_errors(node: int = node) -> bool:
                return cluster.metric("thalweg_remote_errors_total", nodes=[node]) > 0

            self.until(f"the metric and the status name '{cause}'", is_named, self.status)
            # One shard can show the hold of another, whose own metrics are up to 0.1 s old.
            self.until(f"node {node} counts errors", has_errors)
            findings = cluster.doctor(node).values()
            self.shown += [text for _, text in findings]
            assert any(state == "problem" and cause in text for state, text in findings), findings
        acked = len(self.load.acked)
        self.until("the producer goes on", lambda: len(self.load.acked) > acked + WRITE_RATE)

    def restart(self, nodes: list[int]) -> None:
        self.cluster.end(nodes, signal.SIGKILL)
        for node in nodes:
            self.cluster.start(node)
        self.cluster.await_ready()

    def killed_store_and_node(self) -> None:
        self.store.kill()
        self.restart([1])
        self.expect_outage({2: "Connection refused"})
        self.store.start()

    def stopped_store(self) -> None:
        self.store.pause()
        self.expect_outage({2: "timeout: the store did not respond"})
        self.store.resume()

    def wrong_settings(self) -> None:
        cluster, store = self.cluster, self.store
        right = cluster.settings[1]
        store.create_bucket("other")
        cluster.settings = {1: right | store.settings(secret=WRONG_SECRET),
                            2: right | store.settings("absent"), 3: right | store.settings("other")}
        self.restart(cluster.nodes)
        self.expect_outage({1: "the credentials are wrong", 2: "the bucket does not exist",
                            3: "not the cluster's bucket"})
        assert store.objects("other") == {}
        self.check_secrets()
        cluster.settings = dict.fromkeys(cluster.nodes, right)
        self.restart(cluster.nodes)

    def killed_store_and_all_nodes(self) -> None:
        self.store.kill()
        self.restart(self.cluster.nodes)
        self.store.start()

    def check_secrets(self) -> None:
        cluster, pages = self.cluster, []
        for node in cluster.nodes:
            pages.append(cluster.run("config", "describe", "--broker-id", node, "--all"))
            assert "s3://" in pages[-1], pages[-1]
            console = cluster.consoles[node]
            routes = json.loads(get(console, "/api/v1/openapi.json")[1])["paths"]
            paths = (it.format(topic=TOPIC, node=node, group="group") for it in routes
                     if "get" in routes[it] and not it.endswith("/records"))
            responses = [get(console, f"/api/v1{path}")[1] for path in paths]
            assert any("s3://" in it for it in responses), "no response has the node's configs"
            pages += responses
            pages += [get(cluster.metrics[node], "/metrics")[1], *cluster.log(node)]
        for text in pages + self.shown:
            assert not any(it in text for it in (SECRET_KEY, WRONG_SECRET, ACCESS_KEY)), text

    def await_readers(self) -> None:
        acked = self.load.acked
        self.until("the readers have all records",
                   lambda: min(self.positions().values()) >= len(acked), self.positions)
        for name, records in self.load.read.items():
            assert records == acked, f"the {name} has read other records"
        assert read_all(self.target.servers, len(acked)) == acked
        self.cluster.await_healthy()
        self.cluster.verify()

    def restore(self) -> None:
        cluster, acked = self.cluster, self.load.acked
        self.until("all records move", lambda: self.moved() == len(acked), self.status)
        assert read_all(cluster.servers, len(acked)) == acked
        self.check_secrets()
        cluster.end(cluster.nodes, signal.SIGKILL)
        for node in cluster.nodes:
            shutil.rmtree(cluster.data(node))
            cluster.start(node)
        cluster.await_healthy()
        print(cluster.run("tier", "restore", TOPIC, "--config", cluster.config(1)))
        cluster.run("produce", TOPIC, "--partition", 0, stdin=f"-1 {PADDING.decode()}\n")
        following = {(0, sum(partition == 0 for partition, _ in acked)): -1}
        assert read_all(cluster.servers, len(acked) + 1) == acked | following


@contextlib.contextmanager
def timed(what: str) -> Iterator[None]:
    started = time.monotonic()
    yield
    print(f"{what}: {time.monotonic() - started:.0f} s", flush=True)


def run(trial: Trial, pool: ThreadPoolExecutor, folder: str) -> None:
    cluster, load = trial.cluster, trial.load
    mirror = [cluster.thalweg, "mirror", "run", "--from", cluster.servers, "--to",
              trial.target.servers, "--skip", "groups"]
    with timed("the backlog moves"):
        trial.until("the backlog moves", lambda: trial.moved() > BACKLOG // 2, trial.status)
    load.tasks += [pool.submit(load.read_as_group), pool.submit(load.read_as_share_group)]
    with running([*mirror, "--rate", f"{READ_RATE}kB"], Path(folder, "mirror.log")):
        trial.await_remote_work()
        for fault in (trial.killed_store_and_node, trial.stopped_store, trial.wrong_settings,
                      trial.killed_store_and_all_nodes):
            with timed(fault.__name__):
                fault()
                trial.await_remote_work()
    load.hurries.set()
    load.tasks[0].result()
    with timed("the readers catch up"), running(mirror, Path(folder, "mirror.log")):
        trial.await_readers()
    load.ends.set()
    for task in load.tasks:
        task.result()
    with timed(f"the restore of {len(load.acked)} records"):
        trial.restore()


def main(thalweg: str, folder: str, minio: str) -> None:
    os.mkdir(f"{folder}/target")
    with contextlib.ExitStack() as stack:
        store = stack.enter_context(Minio(minio, folder))
        # With the default of 60 s, the test would wait that long for a stopped server.
        settings = store.settings() | {f"{OPTION}timeout": "3s"}
        cluster = stack.enter_context(TieredCluster(thalweg, folder, 3, settings))
        target = stack.enter_context(SingleNode(thalweg, f"{folder}/target"))
        cluster.await_healthy()
        cluster.create_tiered(TOPIC, len(PARTITIONS))
        pool = stack.enter_context(ThreadPoolExecutor())
        load = Load(cluster, pool)
        stack.callback(load.hurries.set)
        stack.callback(load.ends.set)
        run(Trial(store, cluster, target, load), pool, folder)


main(*sys.argv[1:])
