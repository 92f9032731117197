"""A cluster of any size on the loopback interface, with free ports. It needs no root."""

import contextlib
import json
import signal
import socket
import subprocess
import sys
import time

TIMEOUT_S = 90
POLL_S = 0.1


def free_ports(count):
    """Ports below the ephemeral range, so that no client takes one while its node is down."""
    ports = []
    for port in range(20_000 + time.time_ns() % 10_000, 32_000):
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            ports.append(port)
        if len(ports) == count:
            return ports
    raise SystemExit(f"no {count} free ports")


class Cluster:
    """Node N has the data directory FOLDER/nN and the log FOLDER/nN.log."""

    #: With more cores than there are, no node pins its threads to those that others use.
    mode = ("--dev", "--cores", "8")

    def __init__(self, thalweg, folder, count, options=()):
        self.thalweg, self.folder, self.options = thalweg, folder, list(options)
        self.nodes = list(range(1, count + 1))
        addresses = [f"127.0.0.1:{port}" for port in free_ports(2 * count)]
        self.addresses = dict(zip(self.nodes, addresses))
        self.servers = ",".join(addresses[:count])
        self.peers = ",".join(addresses[count:])
        self.processes = {}

    def __enter__(self):
        # SIGTERM must not leave brokers behind.
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
        for node in self.nodes:
            self.start(node)
        return self

    def __exit__(self, *_):
        for process in self.processes.values():
            process.kill()
            process.wait()

    def data(self, node):
        return f"{self.folder}/n{node}"

    def log(self, node):
        with open(f"{self.data(node)}.log", encoding="utf-8") as log:
            return log.read().splitlines()

    def node_options(self, node):
        """The options that give a node its id, its data directory and its addresses."""
        return ["--node-id", str(node), "--data-dir", self.data(node),
                "--listen", self.addresses[node], "--peers", self.peers]

    def start(self, node):
        command = [self.thalweg, "serve", *self.mode, *self.options, *self.node_options(node)]
        with open(f"{self.data(node)}.log", "ab") as log:
            self.processes[node] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def end(self, nodes, how):
        """Sends a signal to these nodes, and waits until they have ended."""
        self.assert_alive()
        for node in nodes:
            self.processes[node].send_signal(how)
        for node in nodes:
            status = self.processes.pop(node).wait(TIMEOUT_S)
            assert how == signal.SIGKILL or status == 0, f"node {node} ended with {status}"

    def assert_alive(self):
        for node, process in self.processes.items():
            assert process.poll() is None, f"node {node} ended by itself: {process.returncode}"

    def command(self, servers, *words):
        line = [self.thalweg, "cluster", *words, "--bootstrap-server", servers]
        return subprocess.run(line, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)

    def is_healthy(self, node):
        told = self.command(self.addresses[node], "status", "--output", "json")
        if told.returncode != 0:
            return False
        status = json.loads(told.stdout)
        return status["lack_replicas"] == 0 and len(status["may_stop"]) == len(self.nodes)

    def await_healthy(self):
        """Waits until every node says that all replicas are in sync, and any node may stop."""
        deadline = time.monotonic() + TIMEOUT_S
        for node in self.nodes:
            while not self.is_healthy(node):
                self.assert_alive()
                late = time.monotonic() > deadline
                assert not late, self.command(self.addresses[node], "status").stdout
                time.sleep(POLL_S)

    def verify(self):
        told = self.command(self.servers, "verify")
        assert told.returncode == 0, f"cluster verify: {told.stdout}{told.stderr}"
