"""A plaintext cluster without a peer secret is secured under load, as the manual describes.

    secured_rollout.py THALWEG FOLDER
"""

import contextlib
import itertools
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from harness import TIMEOUT_S, Cluster, free_ports, wait_for
from secured_cluster import write_properties

TOPIC = "orders"
PARTITIONS = 6
PAUSE_S = 0.005
#: The longest time until a record is acknowledged. Without a quorum it would never be.
DELAY_MAX_MS = 30_000


class RolloutCluster(Cluster):
    def __init__(self, thalweg, folder):
        super().__init__(thalweg, folder, 3, ["--shards", "2"])
        taken = f"{self.servers},{self.peers}".split(",")
        free = (f"127.0.0.1:{port}" for port in free_ports(9))
        self.plain = self.addresses
        self.secure = dict(zip(self.nodes, (it for it in free if it not in taken)))
        subprocess.run([thalweg, "secure", "init", "--hosts", "127.0.0.1"], cwd=folder, check=True,
                       stdout=subprocess.DEVNULL)
        self.files = Path(folder, "thalweg-secure")
        self.stage, self.login = None, []

    def settings(self, node):
        voters = (f"{it}@{address}" for it, address in zip(self.nodes, self.peers.split(",")))
        plain, secure = f"PLAINTEXT://{self.plain[node]}", f"SASL_SSL://{self.secure[node]}"
        settings = {"node.id": node, "log.dirs": self.data(node), "listeners": plain,
                    "controller.quorum.voters": ",".join(voters)}
        if self.stage is None:
            return settings
        settings |= {
            "listeners": secure,
            "peer.secret.file": self.files / "node-1/peer.secret",
            "ssl.keystore.location": self.files / "node-1/node.pem",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "sasl.initial.users.file": self.files / "node-1/users.properties",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin"}
        if self.stage == "require":
            return settings
        return settings | {"listeners": f"{plain},{secure}", "peer.secret.stage": self.stage,
                           "authorizer.log.only": "true"}

    def node_options(self, node):
        return ["--config", write_properties(f"{self.data(node)}.properties", self.settings(node))]

    def command(self, servers, *words):
        return super().command(servers, *words, *self.login)

    def run(self, *words):
        subprocess.run([self.thalweg, *words, "--bootstrap-server", self.servers, *self.login],
                       check=True, stdout=subprocess.DEVNULL, timeout=TIMEOUT_S)

    def move_clients(self):
        """Makes the commands use SASL_SSL, and returns librdkafka's settings for it."""
        self.addresses, self.servers = self.secure, ",".join(self.secure.values())
        self.login = ["--command-config", str(self.files / "admin.properties")]
        lines = (self.files / "admin.librdkafka.conf").read_text().splitlines()
        settings = dict(line.split("=", 1) for line in lines if not line.startswith("#"))
        return settings | {"bootstrap.servers": self.servers}

    def roll(self, stage, await_progress):
        self.stage = stage
        for node in self.nodes:
            self.end([node], signal.SIGTERM)
            # At the second node, this needs a link between two nodes of different stages.
            await_progress()
            self.start(node)
            self.await_healthy()

    def accepts_no_secret(self):
        """Returns whether a process without the secret passes the handshake of the peer port."""
        line = [self.thalweg, "doctor", "--peers", self.peers]
        told = subprocess.run(line, capture_output=True, text=True, check=False, cwd=self.folder,
                              timeout=TIMEOUT_S)
        return "it has a secret, and none was given here" not in told.stdout


@contextlib.contextmanager
def load(settings, numbers, acknowledged):
    """Writes rising numbers, and yields a function that waits until every partition has a newer
    one. No record may fail."""
    def on_delivery(error, message):
        (errors if error else acknowledged).append(error or int(message.value()))

    def write():
        while not is_over.wait(PAUSE_S):
            number = next(numbers)
            producer.produce(TOPIC, str(number), partition=number % PARTITIONS,
                             on_delivery=on_delivery)
            producer.poll(0)
        producer.flush()

    def await_progress():
        first = next(numbers)

        def has_progressed():
            assert not errors, f"an outage: {errors[:3]}"
            return len({it % PARTITIONS for it in list(acknowledged) if it > first}) == PARTITIONS
        wait_for("each partition has a newer record", has_progressed)

    producer = Producer({**settings, "enable.idempotence": True, "log_level": 0,
                         "delivery.timeout.ms": DELAY_MAX_MS})
    errors, is_over, thread = [], threading.Event(), threading.Thread(target=write)
    thread.start()
    try:
        yield await_progress
    finally:
        is_over.set()
        thread.join()
    assert not errors, errors[:3]


def read(settings, count):
    consumer = Consumer({**settings, "group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition(TOPIC, it, 0) for it in range(PARTITIONS)])
    messages = consumer.consume(count, TIMEOUT_S)
    consumer.close()
    return [int(message.value()) for message in messages]


def main(thalweg, folder):
    numbers, acknowledged = itertools.count(), []
    with RolloutCluster(os.path.abspath(thalweg), os.path.abspath(folder)) as cluster:
        cluster.await_healthy()
        cluster.run("topic", "create", TOPIC, "--partitions", str(PARTITIONS))
        assert cluster.accepts_no_secret()
        with load({"bootstrap.servers": cluster.servers}, numbers, acknowledged) as await_progress:
            cluster.roll("accept", await_progress)
            cluster.roll("send", await_progress)
        secure = cluster.move_clients()
        with load(secure, numbers, acknowledged) as await_progress:
            cluster.roll("require", await_progress)
            await_progress()

        assert not cluster.accepts_no_secret()
        assert sorted(read(secure, len(acknowledged))) == sorted(acknowledged)
        cluster.verify()
    print(f"{len(acknowledged)} records were acknowledged during nine restarts, and read once")


if __name__ == "__main__":
    main(*sys.argv[1:])
