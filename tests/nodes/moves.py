"""Replicas move between four nodes under load, with a kill during each move.

    moves.py THALWEG FOLDER KAFKA_TOOL_JARS

Apache's kafka-reassign-partitions moves a topic from nodes 1 and 2 to nodes 3 and 4. Then
`thalweg cluster remove-node` removes node 4. Every acknowledged record must be there once.
"""

import argparse
import json
import signal
import subprocess
import threading
from types import SimpleNamespace

from clients import QUIET, read_all
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from harness import TIMEOUT_S, Cluster, wait_for

TOPIC = SimpleNamespace(name="numbers", partitions=4)
#: Records before the first move. At the throttled rate, copying them would outlast the test.
FIRST_RECORDS = 4_000
PADDING = 1_000
THROTTLE_BYTES = 1_000
PACE_S = 0.005


class Writer(threading.Thread):
    """An idempotent producer of consecutive numbers."""

    def __init__(self, servers):
        super().__init__(daemon=True)
        self.producer = Producer({"bootstrap.servers": servers, "log_level": QUIET,
                                  "enable.idempotence": True, "reconnect.backoff.max.ms": 200})
        self.sent, self.acked, self.errors = 0, 0, []
        self.must_stop = threading.Event()

    def send(self):
        self.producer.produce(TOPIC.name, str(self.sent).ljust(PADDING), on_delivery=self.note,
                              partition=self.sent % TOPIC.partitions)
        self.sent += 1
        self.producer.poll(0)

    def note(self, error, _):
        if error:
            self.errors.append(error)
        else:
            self.acked += 1

    def run(self):
        while not self.must_stop.wait(PACE_S):
            self.send()

    def await_progress(self):
        goal = self.sent + 20
        wait_for("records are acknowledged", lambda: self.acked >= goal)

    def check(self, servers):
        self.must_stop.set()
        self.join()
        self.producer.flush(TIMEOUT_S)
        assert self.acked == self.sent, f"{self.acked} of {self.sent}: {self.errors[:3]}"
        for partition, found in enumerate(read_all(TOPIC, servers)):
            assert found == list(range(partition, self.sent, TOPIC.partitions)), partition


def reassign(cluster, jars, *words):
    """Runs Apache's tool, and returns its output."""
    line = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-cp", f"{jars}/*",
            "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
            "--bootstrap-server", cluster.servers,
            "--reassignment-json-file", f"{cluster.folder}/plan.json", *words]
    done = subprocess.run(line, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def status(cluster):
    return json.loads(cluster.command(cluster.servers, "status", "--output", "json").stdout)


def replica_counts(cluster):
    return [node["replicas"] for node in status(cluster)["nodes"]]


def restart(cluster, node):
    cluster.end([node], signal.SIGKILL)
    cluster.start(node)


def move_with_apaches_tool(cluster, writer, jars):
    partitions = [{"topic": TOPIC.name, "partition": it, "replicas": [3000, 4000]}
                  for it in range(TOPIC.partitions)]
    with open(f"{cluster.folder}/plan.json", "w", encoding="ascii") as plan:
        json.dump({"version": 1, "partitions": partitions}, plan)
    reassign(cluster, jars, "--execute", "--throttle", str(THROTTLE_BYTES))
    wait_for("the status shows the moves", lambda: status(cluster)["moves"])
    shown = cluster.command(cluster.servers, "status").stdout
    assert "moving to 3,4 and off 1,2, waiting for node" in shown, shown

    restart(cluster, 1)
    writer.await_progress()
    wait_for("node 1 is back", lambda: all(it["is_there"] for it in status(cluster)["nodes"]))
    reassign(cluster, jars, "--execute", "--additional", "--throttle", str(10**9))

    assert cluster.command(cluster.servers, "status", "--wait").returncode == 0
    verified = reassign(cluster, jars, "--verify")
    assert verified.count("is completed") == TOPIC.partitions, verified
    assert replica_counts(cluster) == [0, 0, TOPIC.partitions, TOPIC.partitions]


def remove_a_node(cluster, writer):
    line = [cluster.thalweg, "cluster", "remove-node", "4", "--bootstrap-server", cluster.servers]
    with subprocess.Popen(line, stderr=subprocess.PIPE, text=True) as removal:
        progress = removal.stderr.readline()
        assert progress.startswith("Replicas left on node 4: 4"), progress
        restart(cluster, 1)
        assert removal.wait(TIMEOUT_S) == 0, removal.stderr.read()
    # A removed node exits by itself, and the command may be repeated.
    cluster.processes[4].wait(TIMEOUT_S)
    del cluster.processes[4]
    assert cluster.command(cluster.servers, "remove-node", "4").returncode == 0
    writer.await_progress()
    assert cluster.command(cluster.servers, "status", "--wait").returncode == 0
    assert replica_counts(cluster) == [2, 2, TOPIC.partitions]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("thalweg", "folder", "jars"):
        parser.add_argument(name)
    options = parser.parse_args()
    with Cluster(options.thalweg, options.folder, 4, ["--shards", "2"]) as cluster:
        cluster.await_healthy()
        admin = AdminClient({"bootstrap.servers": cluster.servers, "log_level": QUIET})
        topic = NewTopic(TOPIC.name, TOPIC.partitions,
                         replica_assignment=[[1000, 2000]] * TOPIC.partitions)
        admin.create_topics([topic])[TOPIC.name].result(TIMEOUT_S)
        writer = Writer(cluster.servers)
        for _ in range(FIRST_RECORDS):
            writer.send()
        writer.start()
        writer.await_progress()

        move_with_apaches_tool(cluster, writer, options.jars)
        remove_a_node(cluster, writer)

        writer.check(cluster.servers)
        cluster.verify()
        print(f"{writer.acked} records were acknowledged, and each is there once")


if __name__ == "__main__":
    main()
