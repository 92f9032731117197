"""A consumer reads from the follower in its rack, and goes on when that node is killed.

racks.py THALWEG FOLDER
"""

import json
import signal
import sys
import urllib.request

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from harness import POLL_S, TIMEOUT_S, Cluster, free_ports, wait_for

TOPIC = "orders"
PARTITIONS = 8
RACKS = {1: "east", 2: "east", 3: "west", 4: "north"}
#: The only node in the consumer's rack, which therefore has a replica of every partition.
NEAR = 3
SELECTOR = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
RECORDS_PER_ROUND = 400
#: Brokers that end are expected here.
QUIET = 2


class RackCluster(Cluster):
    def __init__(self, thalweg, folder):
        super().__init__(thalweg, folder, len(RACKS), ["--shards", "1"])
        taken = f"{self.servers},{self.peers}".split(",")
        free = (f"127.0.0.1:{port}" for port in free_ports(3 * len(RACKS)))
        self.metrics = dict(zip(self.nodes, (it for it in free if it not in taken)))

    def node_options(self, node):
        return [*super().node_options(node), "--metrics", self.metrics[node],
                "--override", f"broker.rack={RACKS[node]}",
                "--override", f"replica.selector.class={SELECTOR}"]

    def sent(self, node, unit):
        """The topic's bytes or records that a node has sent to consumers."""
        with urllib.request.urlopen(f"http://{self.metrics[node]}/metrics", timeout=10) as page:
            lines = page.read().decode().splitlines()
        name = f"thalweg_topic_out_{unit}_total"
        return sum(float(line.split()[-1]) for line in lines
                   if line.startswith(name) and f'"{TOPIC}"' in line)


class Clients:
    """Writes rising numbers, and checks that each is read once and in order."""

    def __init__(self, servers):
        common = {"bootstrap.servers": servers, "log_level": QUIET}
        self.producer = Producer({**common, "enable.idempotence": True})
        self.consumer = Consumer({**common, "group.id": "unused", "client.rack": RACKS[NEAR],
                                  "enable.auto.commit": False, "auto.offset.reset": "error"})
        self.consumer.assign([TopicPartition(TOPIC, it, 0) for it in range(PARTITIONS)])
        self.written = self.read = 0
        self.expected = list(range(PARTITIONS))

    def write(self):
        for number in range(self.written, self.written + RECORDS_PER_ROUND):
            self.producer.produce(TOPIC, str(number), partition=number % PARTITIONS)
        self.written += RECORDS_PER_ROUND

    def read_all(self):
        def is_done():
            for message in self.consumer.consume(RECORDS_PER_ROUND, POLL_S):
                assert message.error() is None, message.error()
                number, partition = int(message.value()), message.partition()
                assert number == self.expected[partition], (number, self.expected)
                self.expected[partition] += PARTITIONS
                self.read += 1
            return self.read == self.written
        wait_for("all records are read", is_done)


def create_topic(cluster):
    admin = AdminClient({"bootstrap.servers": cluster.servers, "log_level": QUIET})
    admin.create_topics([NewTopic(TOPIC, PARTITIONS, 3)])[TOPIC].result(TIMEOUT_S)
    # Two replicas of its partition are in the east, although the north has none.
    listed = NewTopic("listed", 1, replica_assignment=[[1000, 2000, 3000]])
    admin.create_topics([listed])["listed"].result(TIMEOUT_S)
    cluster.await_healthy()

    def status():
        return json.loads(cluster.command(cluster.servers, "status", "--output", "json").stdout)

    wait_for("the status names the one partition that shares a rack",
             lambda: status()["partitions_by_trouble"]["share_a_rack"] == {"listed": [0]})
    assert [node["rack"] for node in status()["nodes"]] == list(RACKS.values())


def read_a_round_in_the_rack(cluster, clients):
    """Repeats rounds until the near node has sent all records of one."""
    def is_sent_by_near_node():
        before = cluster.sent(NEAR, "records")
        clients.write()
        clients.read_all()
        wait_for("the metrics count the round",
                 lambda: sum(cluster.sent(it, "records") for it in cluster.nodes) >= clients.read)
        return cluster.sent(NEAR, "records") - before >= RECORDS_PER_ROUND
    wait_for("the consumer reads only in its rack", is_sent_by_near_node)


def main(thalweg, folder):
    with RackCluster(thalweg, folder) as cluster:
        cluster.await_healthy()
        create_topic(cluster)
        clients = Clients(cluster.servers)
        read_a_round_in_the_rack(cluster, clients)
        sent = {node: cluster.sent(node, "bytes") for node in cluster.nodes}
        print(f"bytes sent by each node: {sent}")
        assert sent[NEAR] > 0

        clients.write()
        cluster.end([NEAR], signal.SIGKILL)
        clients.write()
        clients.read_all()
        print(f"{clients.read} records were read once and in order")
        clients.consumer.close()


main(*sys.argv[1:])
