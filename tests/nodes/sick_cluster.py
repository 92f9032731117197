"""Three nodes whose disks can be limited, what they say about each other, and timed writers."""

import contextlib
import http.client
import re
import time
from collections.abc import Iterator
from datetime import datetime
from typing import Any, NamedTuple

import machines
from brokers import Thalweg
from clients import QUIET, Writer, check, read_all
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from harness import wait_for
from sick_faults import Disk

METRICS_PORT = 9644
#: One for each node to lead.
PARTITIONS = 3
#: The broker id of node N is N times this.
ID_FACTOR = 1_000
CONDITION_METRIC = re.compile(r'(?m)^thalweg_node_(slow_\w+|demoted)\{.*node="(\d+)".*\} 1$')
SLOW_LINE = re.compile(r"node (\d+) is slow, probably because of its (\w+), and is (demoted|not)")


class Condition(NamedTuple):
    slow_cause: str | None
    demoted_by: str | None


class Naming(NamedTuple):
    """A log line that names a slow node."""

    at: float
    node: int
    cause: str
    is_demoted: bool


class SickCluster(Thalweg):
    """Nodes with default settings, each in the cgroup of its disk."""

    deadline_s = 60
    has_limited_disk = False

    def __init__(self, folder: str, thalweg: str, disks: dict[int, Disk], shards: int) -> None:
        super().__init__(folder, thalweg, shards=shards)
        self.disks = disks
        self.environment = {}

    def command(self, node: int) -> list[str]:
        metrics = ["--metrics", f"{machines.address(node)}:{METRICS_PORT}",
                   "--metrics-allow-remote"]
        return self.disks[node].command([*super().command(node), *metrics])

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        try:
            self.start_all()
            self.await_whole()
            yield
            self.assert_alive()
        finally:
            # A process does not end before its writes have.
            for disk in self.disks.values():
                disk.limit()
            for process in self.processes.values():
                process.kill()
                process.wait()

    def create_topics(self, names: list[str], partitions: int = PARTITIONS) -> None:
        admin = AdminClient({"bootstrap.servers": self.servers(), "log_level": QUIET})
        topics = [NewTopic(name, partitions, machines.COUNT) for name in names]
        for created in admin.create_topics(topics).values():
            created.result(self.deadline_s)
        self.await_balance()

    def await_balance(self) -> None:
        """Waits until all replicas are in sync, and the nodes lead equally many partitions."""
        self.await_whole()
        wait_for("the nodes lead equally many partitions",
                 lambda: len({it["leads"] for it in self.nodes_seen_by(1).values()}) == 1,
                 timeout_s=self.deadline_s, describe=lambda: self.status(1))

    def answered_status(self, witness: int) -> Any:
        return wait_for(f"the status of node {witness}", lambda: self.status(witness),
                        timeout_s=self.deadline_s, check=self.assert_alive)

    def nodes_seen_by(self, witness: int) -> dict[int, Any]:
        return {it["id"] // ID_FACTOR: it for it in self.answered_status(witness)["nodes"]}

    def conditions(self, witness: int) -> dict[int, Condition]:
        """Returns the nodes that the status calls slow or demoted."""
        nodes = self.nodes_seen_by(witness).items()
        every = {node: Condition(it.get("slow_cause"), it.get("demoted_by")) for node, it in nodes}
        return {node: condition for node, condition in every.items() if any(condition)}

    def metrics(self, node: int) -> str:
        link = http.client.HTTPConnection(machines.address(node), METRICS_PORT, self.deadline_s)
        with contextlib.closing(link):
            link.request("GET", "/metrics")
            return link.getresponse().read().decode()

    def controllers(self) -> list[int]:
        """Returns the running nodes that consider themselves the controller."""
        return [node for node in self.processes
                if re.search(r"^thalweg_active_controller\S* 1$", self.metrics(node), re.MULTILINE)]

    def roles(self) -> list[int]:
        """Returns all nodes, the controller first."""
        controller = wait_for("a controller", self.controllers, timeout_s=self.deadline_s)[0]
        return [controller, *others(controller)]

    def raised_metrics(self, nodes: list[int]) -> set[tuple[int, str]]:
        """Returns the metrics of conditions that are 1 on one of `nodes`, each with its node."""
        return {(int(broker) // ID_FACTOR, name) for node in nodes
                for name, broker in CONDITION_METRIC.findall(self.metrics(node))}

    def log(self, node: int) -> list[str]:
        with open(f"{self.folder}/node{node}.log", encoding="utf-8") as log:
            return log.read().splitlines()

    def namings(self, node: int) -> list[Naming]:
        found = ((line, SLOW_LINE.search(line)) for line in self.log(node))
        return [Naming(datetime.fromisoformat(line.split()[0]).timestamp(), int(it[1]), it[2],
                       it[3] == "demoted") for line, it in found if it]

    def assert_none_named(self, but: int | None = None) -> None:
        for node in machines.nodes():
            wrong = [it for it in self.namings(node) if it.node != but]
            assert not wrong, f"the log of node {node} names a healthy node: {wrong}"


def others(node: int) -> list[int]:
    return [other for other in machines.nodes() if other != node]


class TimedWriter(Writer):
    """A writer with the client's default timeouts, which also notes when each record was sent."""

    def __init__(self, name: str, command: list[str], cluster: SickCluster) -> None:
        super().__init__(name, command, cluster.servers(), PARTITIONS, cluster.folder)
        #: The time of sending and the latency of each acknowledged record, in seconds.
        self.latencies: list[tuple[float, float]] = []

    def look(self) -> None:
        for partition, number, acknowledged, sent in self.new_lines():
            self.acks[partition].append((number, acknowledged / 1e6))
            self.latencies.append((sent / 1e6, (acknowledged - sent) / 1e6))

    def percentile_ms(self, percent: int, window: tuple[float, float]) -> float:
        """Returns a latency of the records that were sent in `window`. The writer has finished."""
        self.look()
        ordered = sorted(it for sent, it in self.latencies if window[0] <= sent < window[1])
        assert ordered, f"{self.name} sent nothing for {window[1] - window[0]:.1f} s"
        return 1e3 * ordered[len(ordered) * percent // 100]


class Load:
    """Writers that each send 300 records a second to a topic of their own."""

    def __init__(self, cluster: SickCluster, commands: dict[str, list[str]], record_bytes: int,
                 is_acks_one: bool) -> None:
        self.cluster, self.is_acks_one = cluster, is_acks_one
        cluster.create_topics(list(commands))
        env = ["env", "DEFAULT_SETTINGS=1", f"KEY_BYTES={record_bytes}"]
        env += ["ACKS_ONE=1"] if is_acks_one else []
        self.writers = [TimedWriter(name, [*env, *it], cluster) for name, it in commands.items()]

    def await_acks(self) -> None:
        """Waits until every partition of every writer has a new acknowledgement."""
        now = time.time()
        for writer in self.writers:
            writer.await_acks(now, self.cluster.deadline_s)

    def run_for(self, seconds: float) -> tuple[float, float]:
        """Returns the window of a measurement, once it is over."""
        start = time.time()
        time.sleep(seconds)
        return start, time.time()

    def finish(self) -> None:
        """Ends the writers, and reads back every record."""
        for writer in self.writers:
            writer.process.stdin.close()  # type: ignore[union-attr]
        for writer in self.writers:
            writer.finish()
            if self.is_acks_one:
                # Without idempotence, a retry may repeat or overtake a record.
                found = read_all(writer, self.cluster.servers())
                lost = [sorted(it - set(there)) for it, there in zip(writer.promised(), found)]
                assert not any(lost), f"{writer.name} lost records: {lost}"
            else:
                check(writer, self.cluster.servers())

    def kill(self) -> None:
        for writer in self.writers:
            writer.process.kill()
            writer.process.wait()

    def percentiles(self, percent: int, window: tuple[float, float]) -> str:
        return ", ".join(f"{it.name} {it.percentile_ms(percent, window):.1f} ms"
                         for it in self.writers)

    def longest_gap_s(self, window: tuple[float, float]) -> float:
        """Returns the longest time for which a partition had no acknowledgement."""
        return float(max(writer.gap(*window) for writer in self.writers))
