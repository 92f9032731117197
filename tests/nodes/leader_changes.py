"""Consumers go on through a demotion, an election and a planned stop, and end up at the leaders.

leader_changes.py THALWEG FOLDER NAME=COMMAND...

Each command is a reader like tests/clients/reader.py, and gets a topic of its own.
"""

import contextlib
import itertools
import shlex
import signal
import subprocess
import sys
import time
import urllib.request
from collections import Counter
from pathlib import Path

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from harness import TIMEOUT_S, Cluster, assert_running, free_ports, wait_for

NODES = (1, 2, 3)
BROKER_IDS_PER_NODE = 1000
#: With every order of the replicas, each change sends the partitions of one fetch to two nodes.
REPLICAS = list(itertools.permutations(NODES))
#: The node that gives up its leaderships.
FORMER = 1
#: Brokers that end are expected here.
QUIET = 2
#: How long the metrics may take to count a record.
METRICS_S = 3


class MeteredCluster(Cluster):
    def __init__(self, thalweg: str, folder: str) -> None:
        options = ["--shards", "1", "--override", "auto.demote.enable=false",
                   "--override", "group.initial.rebalance.delay.ms=0"]
        super().__init__(thalweg, folder, len(NODES), options)
        self.metrics = dict(zip(NODES, free_ports(len(NODES)), strict=True))

    def node_options(self, node: int) -> list[str]:
        return [*super().node_options(node), "--metrics", f"127.0.0.1:{self.metrics[node]}"]

    def records_sent(self) -> Counter[int]:
        """Returns how many records each running node has sent to consumers."""
        sent: Counter[int] = Counter()
        for node in self.processes:
            url = f"http://127.0.0.1:{self.metrics[node]}/metrics"
            with urllib.request.urlopen(url, timeout=TIMEOUT_S) as page:
                lines = page.read().decode().splitlines()
            sent[node] = sum(int(line.split()[-1]) for line in lines
                             if line.startswith("thalweg_topic_out_records_total"))
        return sent


class Reader:
    def __init__(self, cluster: Cluster, topic: str, command: str) -> None:
        self.topic = topic
        self.output = Path(cluster.folder, f"{topic}.out")
        with self.output.open("wb") as output, open(f"{cluster.folder}/{topic}.log", "wb") as log:
            self.process = subprocess.Popen([*shlex.split(command), cluster.servers, topic],
                                            stdin=subprocess.PIPE, stdout=output, stderr=log)

    def lacks(self, lines: set[str]) -> bool:
        assert_running(self.topic, self.process)
        return not lines <= set(self.output.read_text().splitlines())

    def end(self) -> None:
        self.process.kill()
        self.process.wait()


class Load:
    """Writes rounds of one record to each partition, and waits until all of them are read."""

    def __init__(self, cluster: MeteredCluster, readers: list[Reader]) -> None:
        self.cluster = cluster
        self.readers = readers
        self.producer = Producer({"bootstrap.servers": cluster.servers, "log_level": QUIET,
                                  "enable.idempotence": True})
        self.rounds = 0
        self.lines: set[str] = set()

    def leaders(self) -> Counter[int]:
        """Returns how many of the readers' partitions each node leads."""
        topics = self.producer.list_topics(timeout=TIMEOUT_S).topics
        partitions = (it for reader in self.readers
                      for it in topics[reader.topic].partitions.values())
        return Counter(it.leader // BROKER_IDS_PER_NODE for it in partitions)

    def run_round(self) -> None:
        self.rounds += 1
        for partition in range(len(REPLICAS)):
            self.lines.add(f"{partition} {self.rounds}")
            for reader in self.readers:
                self.producer.produce(reader.topic, str(self.rounds), partition=partition)
        assert self.producer.flush(TIMEOUT_S) == 0

        def behind() -> list[str]:
            return [it.topic for it in self.readers if it.lacks(self.lines)]

        self.cluster.until("all records are read", lambda: not behind(), behind)

    def is_round_sent_by_leaders(self) -> bool:
        """Runs a round, and returns whether each node has sent just what it leads."""
        expected = self.cluster.records_sent() + self.leaders()
        self.run_round()
        with contextlib.suppress(AssertionError):
            return wait_for("the metrics count the round",
                            lambda: self.cluster.records_sent() == expected, timeout_s=METRICS_S)
        return False

    def follow(self, change: str, led_by_former: int) -> None:
        """Waits for a leader change, and then until all readers are at the new leaders."""
        since = time.monotonic()
        self.cluster.until(change, lambda: self.leaders()[FORMER] == led_by_former, self.leaders)
        self.cluster.until(f"no reader is on a follower after {change}",
                           self.is_round_sent_by_leaders)
        print(f"all readers are at the leaders {time.monotonic() - since:.1f} s after {change}")


def main(thalweg: str, folder: str, *clients: str) -> None:
    commands = dict(client.split("=", 1) for client in clients)
    with MeteredCluster(thalweg, folder) as cluster, contextlib.ExitStack() as stack:
        cluster.await_healthy()
        admin = AdminClient({"bootstrap.servers": cluster.servers, "log_level": QUIET})
        brokers = [[node * BROKER_IDS_PER_NODE for node in nodes] for nodes in REPLICAS]
        topics = [NewTopic(name, len(brokers), replica_assignment=brokers) for name in commands]
        for created in admin.create_topics(topics).values():
            created.result(TIMEOUT_S)
        cluster.await_healthy()
        readers = []
        for name, command in commands.items():
            readers.append(Reader(cluster, name, command))
            stack.callback(readers[-1].end)
        load = Load(cluster, readers)
        preferred = len(readers) * len(REPLICAS) // len(NODES)
        load.follow("the start", preferred)

        cluster.run("cluster", "demote", FORMER)
        load.follow("a demotion", 0)
        cluster.run("cluster", "promote", FORMER)
        load.follow("a preferred election", preferred)
        cluster.end([FORMER], signal.SIGTERM)
        load.follow("a planned stop", 0)


main(*sys.argv[1:])
