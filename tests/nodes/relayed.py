"""Three nodes behind relays form a cluster, and librdkafka gets past a silent leader.

    relayed.py THALWEG FOLDER [--frozen NODE]

The nodes are configured as Kafka's are behind published ports: the voters and the advertised
listeners name relays, and no node can listen on those addresses. Each round trip has a listener of
its own. Producers with default timeouts write through each, under several software names, with and
without idempotence. One node is stopped by SIGSTOP, and the gap of each producer is printed.
"""

import argparse
import functools
import itertools
import os
import signal
import time
from types import SimpleNamespace

from clients import QUIET, longest_gap, read_all
from confluent_kafka import Producer, libversion
from confluent_kafka.admin import AdminClient, NewTopic
from harness import TIMEOUT_S, Cluster, free_ports, wait_for
from relay import HOST, Relays

NODES = 3
TOPIC = SimpleNamespace(name="numbers", partitions=NODES)
ROUND_TRIPS_MS = {"LOCAL": 0, "NEAR": 40, "FAR": 100}
#: Names and versions in ApiVersions: librdkafka's own, its Go wrapper's, and an application's.
SOFTWARE = {"librdkafka": libversion()[0], "confluent-kafka-go": libversion()[0], "billing": "1.0"}
PACE_S = 0.05
#: Records per partition before the fault. A producer that has just started still refreshes its
#: metadata, and would find the next leader without help.
WARM_UP_RECORDS = 60
#: Half of `socket.timeout.ms`, for which librdkafka waits without the client workarounds. This
#: bound only tells that stall from a busy machine.
STALL_S = 30


class RelayedCluster(Cluster):
    """Nodes and clients reach every node through relays only."""

    def __init__(self, thalweg, folder):
        super().__init__(thalweg, folder, NODES, ["--shards", "1"])
        self.listeners = {**ROUND_TRIPS_MS, "CONTROLLER": 0}
        keys = list(itertools.product(self.nodes, self.listeners))
        self.ports = dict(zip(keys, free_ports(len(keys))))
        relays = Relays()
        self.published = {(node, name): relays.add(port, self.listeners[name])
                          for (node, name), port in self.ports.items()}
        self.addresses = {node: self.published[node, "LOCAL"] for node in self.nodes}
        self.servers = self.servers_of("LOCAL")

    def servers_of(self, listener):
        return ",".join(self.published[node, listener] for node in self.nodes)

    def node_options(self, node):
        properties = {
            "process.roles": ["broker", "controller"],
            "node.id": [str(node)],
            "log.dirs": [self.data(node)],
            "controller.listener.names": ["CONTROLLER"],
            "controller.quorum.voters":
                [f"{it}@{self.published[it, 'CONTROLLER']}" for it in self.nodes],
            "listener.security.protocol.map": [f"{it}:PLAINTEXT" for it in self.listeners],
            "listeners": [f"{it}://{HOST}:{self.ports[node, it]}" for it in self.listeners],
            "advertised.listeners": [f"{it}://{self.published[node, it]}" for it in ROUND_TRIPS_MS],
        }
        with open(f"{self.data(node)}.properties", "w", encoding="utf-8") as file:
            file.writelines(f"{key}={','.join(values)}\n" for key, values in properties.items())
        return ["--config", file.name]


class Sender:
    """A producer that writes numbers to every partition, and notes the acknowledgements."""

    #: Shared by all producers, so that every record has a number of its own.
    numbers = itertools.count()

    def __init__(self, cluster, listener, software, is_idempotent):
        self.round_trip_ms, self.is_idempotent = ROUND_TRIPS_MS[listener], is_idempotent
        self.name = f"{self.round_trip_ms} ms, {software}{', idempotent' if is_idempotent else ''}"
        self.producer = Producer({
            "bootstrap.servers": cluster.servers_of(listener), "log_level": QUIET,
            "client.software.name": software, "client.software.version": SOFTWARE[software],
            "enable.idempotence": is_idempotent})
        self.acks = [[] for _ in range(TOPIC.partitions)]

    def send(self):
        on_delivery = functools.partial(self.note_ack, time.monotonic())
        for partition in range(TOPIC.partitions):
            self.producer.produce(TOPIC.name, b"%d" % next(self.numbers), partition=partition,
                                  on_delivery=on_delivery)
        self.producer.poll(0)

    def note_ack(self, sent_at, error, message):
        assert error is None, f"{self.name}: {error}"
        ack = SimpleNamespace(number=int(message.value()), sent_at=sent_at, at=time.monotonic())
        assert ack.at - sent_at >= self.round_trip_ms / 1_000, f"{self.name} bypassed its relay"
        self.acks[message.partition()].append(ack)

    def gap(self, since):
        """The longest time that a partition went without an acknowledgement, in seconds."""
        return max(longest_gap([it.at for it in acks], since, acks[-1].at) for acks in self.acks)

    def check(self, logs):
        """Every acknowledged record is in the log; with idempotence, once and in order."""
        for acks, log in zip(self.acks, logs):
            acknowledged = {it.number for it in acks}
            found = [number for number in log if number in acknowledged]
            assert set(found) == acknowledged, f"{self.name}: records are lost"
            if self.is_idempotent:
                assert found == sorted(acknowledged), f"{self.name}: duplicated or reordered"


def send_until(senders, is_done, timeout_s):
    """Sends until `is_done` holds for the acknowledgements of each producer and partition."""
    deadline = time.monotonic() + timeout_s
    while waiting := [it.name for it in senders if not all(map(is_done, it.acks))]:
        assert time.monotonic() < deadline, f"stalled for {timeout_s} s: {waiting}"
        for sender in senders:
            sender.send()
        time.sleep(PACE_S)


def await_leadership(admin, address):
    """Waits until the broker with this address leads a partition."""
    def leaders():
        metadata = admin.list_topics(TOPIC.name, TIMEOUT_S)
        addresses = {it.id: f"{it.host}:{it.port}" for it in metadata.brokers.values()}
        return [addresses.get(it.leader) for it in metadata.topics[TOPIC.name].partitions.values()]
    wait_for(f"{address} leads", lambda: address in leaders(), poll_s=PACE_S, describe=leaders)


def freeze_leader(cluster, node):
    admin = AdminClient({"bootstrap.servers": cluster.servers, "log_level": QUIET})
    admin.create_topics([NewTopic(TOPIC.name, TOPIC.partitions, NODES)])[TOPIC.name].result()
    cluster.await_healthy()
    variants = itertools.product(ROUND_TRIPS_MS, SOFTWARE, [False, True])
    senders = [Sender(cluster, *variant) for variant in variants]
    send_until(senders, lambda acks: len(acks) >= WARM_UP_RECORDS, TIMEOUT_S)
    await_leadership(admin, cluster.addresses[node])

    cluster.processes[node].send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, cluster.processes[node].pid, os.WSTOPPED)
    frozen_at = time.monotonic()
    send_until(senders, lambda acks: acks[-1].sent_at > frozen_at, STALL_S)
    for sender in senders:
        assert sender.producer.flush(STALL_S) == 0, f"{sender.name}: records are still in flight"
        print(f"{sender.name:40} gap of {sender.gap(frozen_at):.2f} s", flush=True)

    logs = read_all(TOPIC, ",".join(cluster.addresses[it] for it in cluster.nodes if it != node))
    for sender in senders:
        sender.check(logs)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("thalweg")
    parser.add_argument("folder")
    parser.add_argument("--frozen", metavar="NODE", type=int, default=1)
    given = parser.parse_args()
    with RelayedCluster(given.thalweg, given.folder) as cluster:
        cluster.await_healthy()
        print("three nodes whose voters name relays have formed a cluster", flush=True)
        freeze_leader(cluster, given.frozen)


if __name__ == "__main__":
    main()
