"""Brokers of Apache Kafka on the loopback interface, with the interface of `harness.Cluster`."""

import os
import subprocess
from collections.abc import Mapping
from typing import Self

from harness import TIMEOUT_S, Cluster
from mirror_sides import eventually
from secured_cluster import write_properties

#: These JVMs start sooner, and have little to do.
JAVA = ["java", "-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
CLUSTER_ID = "dGhhbHdlZy1zb3VyY2UtMQ"
ZOOKEEPER = 0

Settings = Mapping[str, object]


class Kafka(Cluster):
    """Each node is a broker and a controller. `thalweg` is the program that asks for health."""

    def __init__(self, thalweg: str, folder: str, count: int, jars: str,
                 overrides: Settings | None = None) -> None:
        super().__init__(thalweg, folder, count)
        os.makedirs(folder)
        self.jars, self.overrides = jars, dict(overrides or {})
        self.java = JAVA

    def __enter__(self) -> Self:
        try:
            super().__enter__()
            self.await_ready()
        except BaseException:
            self.__exit__()
            raise
        return self

    def await_ready(self) -> None:
        if len(self.nodes) > 1:
            self.await_healthy()
        else:
            self.until("Kafka serves", lambda: self.attempt("topic", "list").returncode == 0)

    def broker_settings(self, node: int) -> Settings:
        count = len(self.nodes)
        return {"log.dirs": self.data(node), "auto.create.topics.enable": "false",
                "default.replication.factor": count, "min.insync.replicas": min(count, 2),
                "offsets.topic.replication.factor": count, "offsets.topic.num.partitions": 3,
                "transaction.state.log.replication.factor": count,
                "transaction.state.log.min.isr": min(count, 2),
                "transaction.state.log.num.partitions": 3, "group.initial.rebalance.delay.ms": 0,
                "log.cleaner.dedupe.buffer.size": 8 << 20, "log.cleaner.backoff.ms": 200,
                "num.io.threads": 3, "num.network.threads": 1}

    def settings(self, node: int) -> Settings:
        peers = dict(zip(self.nodes, self.peers.split(",")))
        return {**self.broker_settings(node),
                "process.roles": "broker,controller", "node.id": node,
                "controller.quorum.voters": ",".join(f"{it}@{peers[it]}" for it in peers),
                "controller.listener.names": "CONTROLLER", "inter.broker.listener.name": "CLIENTS",
                "listeners": f"CLIENTS://{self.addresses[node]},CONTROLLER://{peers[node]}",
                "listener.security.protocol.map": "CLIENTS:PLAINTEXT,CONTROLLER:PLAINTEXT",
                "share.coordinator.state.topic.replication.factor": len(self.nodes),
                "share.coordinator.state.topic.min.isr": 1,
                "share.coordinator.state.topic.num.partitions": 1,
                "broker.heartbeat.interval.ms": 500, "broker.session.timeout.ms": 6_000,
                **self.overrides}

    def program(self, *words: str) -> list[str]:
        return [*self.java, "-cp", f"{self.jars}/*", *words]

    def start(self, node: int) -> None:
        path = write_properties(f"{self.data(node)}.properties", self.settings(node))
        if not os.path.exists(self.data(node)):
            line = self.program("kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", path)
            done = subprocess.run(line, capture_output=True, text=True, check=False)
            assert done.returncode == 0, done.stdout + done.stderr
        self.launch(node, self.program("kafka.Kafka", path))


class TieredKafka(Kafka):
    """One broker whose remote tier is a directory. `plugin` has the jar of LocalTieredStorage."""

    def __init__(self, thalweg: str, folder: str, jars: str, plugin: str) -> None:
        super().__init__(thalweg, folder, 1, jars, {
            "remote.log.storage.system.enable": "true",
            "remote.log.storage.manager.class.name":
                "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
            "remote.log.storage.manager.class.path": f"{plugin}/*",
            "rsm.config.dir": f"{folder}/remote",
            "remote.log.metadata.manager.listener.name": "CLIENTS",
            "rlmm.config.remote.log.metadata.topic.replication.factor": 1,
            "rlmm.config.remote.log.metadata.topic.min.isr": 1,
            "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
            "remote.log.manager.task.interval.ms": 200, "log.initial.task.delay.ms": 0,
            "log.retention.check.interval.ms": 200, "log.segment.delete.delay.ms": 0})
        os.makedirs(f"{folder}/remote")


class KafkaWithZooKeeper(Kafka):
    """One broker of a version before KRaft. ZooKeeper has the broker's port for peers."""

    def start(self, node: int) -> None:
        if ZOOKEEPER not in self.processes:
            host, port = self.peers.split(":")
            path = write_properties(f"{self.data(ZOOKEEPER)}.properties", {
                "dataDir": self.data(ZOOKEEPER), "clientPortAddress": host, "clientPort": port,
                "admin.enableServer": "false", "tickTime": 1_000})
            server = "org.apache.zookeeper.server.ZooKeeperServerMain"
            self.launch(ZOOKEEPER, self.program(server, path))
        path = write_properties(f"{self.data(node)}.properties", {
            **self.broker_settings(node), "broker.id": node, "zookeeper.connect": self.peers,
            "zookeeper.connection.timeout.ms": 90_000, "zookeeper.session.timeout.ms": 15_000,
            "listeners": f"PLAINTEXT://{self.addresses[node]}", **self.overrides})

        def serves() -> bool:
            # After a kill, the broker exits until ZooKeeper has ended its former session.
            if node not in self.processes or self.processes[node].poll() is not None:
                self.launch(node, self.program("kafka.Kafka", path))
            return self.attempt("topic", "list").returncode == 0
        eventually("Kafka serves", serves)

    def attempt(self, *words: object, stdin: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run([self.thalweg, *map(str, words), "--bootstrap-server", self.servers],
                              input=stdin, capture_output=True, text=True, check=False,
                              timeout=TIMEOUT_S)
