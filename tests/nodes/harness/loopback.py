"""A cluster of any size on the loopback interface, with free ports. It needs no root."""

import contextlib
import http.client
import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import partial
from typing import Self

from .processes import Command, Process, assert_running, free_ports, spawn
from .waiting import TIMEOUT_S, wait_for


class Cluster:
    """Node N has the data directory FOLDER/nN and the log FOLDER/nN.log."""

    #: With more cores than there are, no node pins its threads to those that others use.
    mode: tuple[str, ...] = ("--dev", "--cores", "8")

    def __init__(self, thalweg: str, folder: str, count: int, options: Iterable[str] = ()) -> None:
        self.thalweg = thalweg
        self.folder = folder
        self.options = list(options)
        self.nodes = list(range(1, count + 1))
        addresses = [f"127.0.0.1:{port}" for port in free_ports(2 * count)]
        self.addresses = dict(zip(self.nodes, addresses))
        self.servers = ",".join(addresses[:count])
        self.peers = ",".join(addresses[count:])
        self.processes: dict[int, Process] = {}

    def __enter__(self) -> Self:
        # SIGTERM must not leave brokers behind.
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
        for node in self.nodes:
            self.start(node)
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()

    def data(self, node: int) -> str:
        return f"{self.folder}/n{node}"

    def log(self, node: int) -> list[str]:
        with open(f"{self.data(node)}.log", encoding="utf-8") as log:
            return log.read().splitlines()

    def node_options(self, node: int) -> list[str]:
        """The options that give a node its id, its data directory and its addresses."""
        return ["--node-id", str(node), "--data-dir", self.data(node),
                "--listen", self.addresses[node], "--peers", self.peers]

    def start(self, node: int) -> None:
        options = [*self.mode, *self.options, *self.node_options(node)]
        self.launch(node, [self.thalweg, "serve", *options])

    def launch(self, node: int, command: Command) -> None:
        self.processes[node] = spawn(command, f"{self.data(node)}.log")

    def end(self, nodes: Collection[int], how: signal.Signals) -> None:
        """Sends a signal to these nodes, and waits until they have ended."""
        self.assert_alive()
        for node in nodes:
            self.processes[node].send_signal(how)
        for node in nodes:
            status = self.processes.pop(node).wait(TIMEOUT_S)
            assert how == signal.SIGKILL or status == 0, f"node {node} ended with {status}"

    def assert_alive(self) -> None:
        for node, process in self.processes.items():
            assert_running(f"node {node}", process)

    def until[T](self, what: str, condition: Callable[[], T | None],
                 describe: Callable[[], object] | None = None) -> T:
        """Waits as `wait_for` does, and fails at once if a node ends."""
        return wait_for(what, condition, check=self.assert_alive, describe=describe)

    def attempt(self, *words: object, stdin: str = "") -> subprocess.CompletedProcess[str]:
        servers = ",".join(self.addresses[node] for node in list(self.processes))
        line = [self.thalweg, *map(str, words), "--bootstrap-server", servers]
        return subprocess.run(line, input=stdin, capture_output=True, text=True, check=False,
                              timeout=TIMEOUT_S)

    def run(self, *words: object, stdin: str = "") -> str:
        done = self.attempt(*words, stdin=stdin)
        assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
        return done.stdout

    def command(self, servers: str, *words: str) -> subprocess.CompletedProcess[str]:
        line = [self.thalweg, "cluster", *words, "--bootstrap-server", servers]
        return subprocess.run(line, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)

    def status_text(self, servers: str) -> str:
        done = self.command(servers, "status")
        return done.stdout + done.stderr

    def is_healthy(self, node: int) -> bool:
        done = self.command(self.addresses[node], "status", "--output", "json")
        if done.returncode != 0:
            return False
        status = json.loads(done.stdout)
        return status["lack_replicas"] == 0 and len(status["may_stop"]) == len(self.nodes)

    def await_healthy(self) -> None:
        """Waits until every node says that all replicas are in sync, and any node may stop."""
        for node in self.nodes:
            self.until(f"node {node} reports a healthy cluster", partial(self.is_healthy, node),
                       partial(self.status_text, self.addresses[node]))

    def verify(self) -> None:
        done = self.command(self.servers, "verify")
        assert done.returncode == 0, f"cluster verify: {done.stdout}{done.stderr}"


class SingleNode(Cluster):
    """A standalone node with one core and a metrics port."""

    mode: tuple[str, ...] = ("--dev", "--cores", "1")

    def __init__(self, thalweg: str, folder: str, options: Iterable[str] = ()) -> None:
        super().__init__(thalweg, folder, 1, options)
        # A standalone node does not need its port for peers.
        self.metrics = self.peers

    def data_options(self) -> list[str]:
        return ["--data-dir", self.data(1)]

    def node_options(self, node: int) -> list[str]:
        return [*self.data_options(), "--listen", self.addresses[node], "--metrics", self.metrics]

    def await_ready(self) -> None:
        self.until("the node serves", lambda: self.attempt("topic", "list").returncode == 0)

    def get(self, path: str) -> tuple[int, str]:
        """Returns the status and the text of a page on the metrics port."""
        with contextlib.closing(http.client.HTTPConnection(self.metrics, timeout=10)) as link:
            link.request("GET", path)
            response = link.getresponse()
            return response.status, response.read().decode()

    def threads(self) -> Iterator[tuple[int, str, str]]:
        """Yields the id, the name and the state of each thread."""
        tasks = f"/proc/{self.processes[1].pid}/task"
        for task in os.listdir(tasks):
            with contextlib.suppress(OSError), open(f"{tasks}/{task}/stat") as stat:
                name, rest = stat.read().split("(", 1)[1].rsplit(")", 1)
                yield int(task), name, rest.split()[0]
