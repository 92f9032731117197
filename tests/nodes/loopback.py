"""A cluster of any size on the loopback interface, with free ports. It needs no root."""

import contextlib
import http.client
import json
import os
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

    def until(self, what, condition):
        deadline = time.monotonic() + TIMEOUT_S
        while not condition():
            self.assert_alive()
            assert time.monotonic() < deadline, f"never: {what}"
            time.sleep(POLL_S)

    def attempt(self, *words, stdin=""):
        servers = ",".join(self.addresses[node] for node in self.processes)
        line = [self.thalweg, *map(str, words), "--bootstrap-server", servers]
        return subprocess.run(line, input=stdin, capture_output=True, text=True, check=False,
                              timeout=TIMEOUT_S)

    def run(self, *words, stdin=""):
        done = self.attempt(*words, stdin=stdin)
        assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
        return done.stdout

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


class SingleNode(Cluster):
    """A standalone node with one core and a metrics port."""

    mode = ("--dev", "--cores", "1")

    def __init__(self, thalweg, folder, options=()):
        super().__init__(thalweg, folder, 1, options)
        # A standalone node does not need its port for peers.
        self.metrics = self.peers

    def data_options(self):
        return ["--data-dir", self.data(1)]

    def node_options(self, node):
        return [*self.data_options(), "--listen", self.addresses[node], "--metrics", self.metrics]

    def await_ready(self):
        self.until("the node serves", lambda: self.attempt("topic", "list").returncode == 0)

    def get(self, path):
        """Returns the status and the text of a page on the metrics port."""
        with contextlib.closing(http.client.HTTPConnection(self.metrics, timeout=10)) as link:
            link.request("GET", path)
            response = link.getresponse()
            return response.status, response.read().decode()

    def threads(self):
        """Yields the id, the name and the state of each thread."""
        tasks = f"/proc/{self.processes[1].pid}/task"
        for task in os.listdir(tasks):
            with contextlib.suppress(OSError), open(f"{tasks}/{task}/stat") as stat:
                name, rest = stat.read().split("(", 1)[1].rsplit(")", 1)
                yield int(task), name, rest.split()[0]
