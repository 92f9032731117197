"""A single node grows to four under load, a node changes its address, and one is removed.

    members.py THALWEG FOLDER JAVA...

JAVA is the command that runs a class of Apache Kafka's tools. Every acknowledged record must be in
the log once, and only the nodes that the test stops may restart.
"""

import json
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

from clients import Writer, check
from harness import TIMEOUT_S, Cluster, free_ports

TOPIC, PARTITIONS = "numbers", 3
EXIT_CONFIG = 78


class GrowingCluster(Cluster):
    """Node 1 starts alone. The others have no list, and get their ids from the cluster."""

    def __init__(self, thalweg, folder):
        secret = Path(folder, "secret")
        secret.write_text("a secret\n", encoding="ascii")
        # Kafka's tool can unregister the fourth node only while it has no replicas.
        super().__init__(thalweg, folder, 1, ["--shards", "2", "--peer-secret-file", secret,
                                              "--override", "auto.balance.enable=false"])
        self.spare = [f"127.0.0.1:{port}" for port in free_ports(12)]
        self.spare = [it for it in self.spare if it not in (self.servers, self.peers)]
        self.flags = {1: ["--peer-address", self.peers]}

    def node_options(self, node):
        return ["--data-dir", self.data(node), "--listen", self.addresses[node], *self.flags[node]]

    def join(self, node):
        self.nodes.append(node)
        self.addresses[node] = self.spare.pop()
        self.flags[node] = ["--join", self.peers, "--peer-address", self.spare.pop()]
        self.start(node)
        self.await_check(node)

    def restart(self, node, flags):
        self.end([node], signal.SIGKILL)
        self.flags[node] = flags
        self.start(node)
        self.await_check(node)

    def await_check(self, node):
        """Waits until the health check passes through this node, with exactly the known nodes."""
        result = self.command(self.addresses[node], "status", "--wait", "60s", "--output", "json")
        assert result.returncode == 0, f"{result.stdout}{result.stderr}"
        found = [it["id"] // 1000 for it in json.loads(result.stdout)["nodes"]]
        assert found == self.nodes, found


def run_tool(java, tool, *words):
    line = [*java, f"org.apache.kafka.tools.{tool}", *words]
    return subprocess.run(line, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)


def remove_empty_node(cluster, java):
    def unregister(node):
        return run_tool(java, "ClusterTool", "unregister", "--bootstrap-server", cluster.servers,
                        "--id", str(node * 1000))

    refused = unregister(2)
    assert refused.returncode != 0 and f"{TOPIC}-0" in refused.stdout + refused.stderr, refused
    removed = unregister(4)
    assert removed.returncode == 0, removed
    assert cluster.processes.pop(4).wait(TIMEOUT_S) == EXIT_CONFIG
    cluster.start(4)
    assert cluster.processes.pop(4).wait(TIMEOUT_S) == EXIT_CONFIG
    assert any("node 4 was removed from the cluster" in line for line in cluster.log(4))
    cluster.nodes.remove(4)
    cluster.await_check(1)
    assert any("node 4 was removed" in line for it in cluster.nodes for line in cluster.log(it))


def join_on_the_client_port(cluster):
    host, port = cluster.addresses[1].split(":")
    query = b"TWQ1".ljust(64)
    for _ in range(10):
        with socket.create_connection((host, int(port)), TIMEOUT_S) as connection:
            connection.sendall(len(query).to_bytes(4, "big") + query)
            assert connection.recv(1) == b""


def main():
    thalweg, folder, *java = sys.argv[1:]
    with GrowingCluster(thalweg, folder) as cluster:
        cluster.await_check(1)
        join_on_the_client_port(cluster)
        cluster.join(2)
        cluster.join(3)
        warnings = [it for it in cluster.log(1) if "tried to join on the client port" in it]
        assert len(warnings) in (1, 2), f"not once for each shard: {warnings}"
        subprocess.run([thalweg, "topic", "create", TOPIC, "--partitions", str(PARTITIONS),
                        "--bootstrap-server", cluster.servers], check=True, timeout=TIMEOUT_S)
        command = [sys.executable, "tests/clients/writer.py"]
        writer = Writer(TOPIC, command, cluster.servers, PARTITIONS, folder)
        steps = {
            "a fourth node has joined": lambda: cluster.join(4),
            "it has restarted without a flag": lambda: cluster.restart(4, []),
            "node 3 has a new address":
                lambda: cluster.restart(3, ["--peer-address", cluster.spare.pop()]),
            "node 4 is removed": lambda: remove_empty_node(cluster, java),
        }
        try:
            for done, step in steps.items():
                writer.await_acks(time.time(), TIMEOUT_S)
                step()
                print(done, flush=True)
            # Only with the default of three replicas can the first node fail.
            cluster.end([1], signal.SIGKILL)
            writer.await_acks(time.time(), TIMEOUT_S)
            writer.finish()
        finally:
            writer.process.kill()
        print(f"{check(writer, cluster.addresses[2])} acknowledged records are there, once each")


if __name__ == "__main__":
    main()
