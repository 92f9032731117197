"""A week's ordinary operations on three nodes with two disks each, under load.

    ordinary_week.py THALWEG FOLDER

No acknowledged record is lost, and in the end nothing waits for the operator.
"""

import contextlib
import http.client
import itertools
import os
import shutil
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from harness import TIMEOUT_S, free_port
from last_copy import TOPIC, OperatedCluster


class Week(OperatedCluster):
    def __init__(self, thalweg, folder):
        super().__init__(thalweg, folder)
        self.disks = {it: [self.data(it), f"{self.data(it)}-second"] for it in self.nodes}
        self.defaults = {it: ["--override", "log.retention.hours=720"] for it in self.nodes}
        self.acknowledged = []
        self.metrics = f"127.0.0.1:{free_port()}"

    def node_options(self, node):
        options = super().node_options(node) + self.defaults[node]
        options[options.index("--data-dir") + 1] = ",".join(self.disks[node])
        return options + (["--metrics", self.metrics] if node == 1 else [])

    def settle(self):
        """Waits until the cluster is healthy, and has taken more records."""
        self.run("cluster", "status", "--wait", "50s")
        count = len(self.acknowledged)
        self.until("the load goes on", lambda: len(self.acknowledged) > count)

    def write(self, topic, is_done):
        for number in itertools.count():
            values = [f"{number}.{key}" for key in range(100)]
            lines = "".join(f"{key}:{value}\n" for key, value in enumerate(values))
            done = self.attempt("produce", topic, "--key-separator", ":", stdin=lines)
            if done.returncode == 0 and topic == TOPIC:
                self.acknowledged.extend(values)
            if is_done.wait(0.03):
                return

    @contextlib.contextmanager
    def load(self, *topics):
        is_done = threading.Event()
        with ThreadPoolExecutor(len(topics)) as pool:
            writers = [pool.submit(self.write, topic, is_done) for topic in topics]
            try:
                yield
            finally:
                is_done.set()
        for writer in writers:
            writer.result()

    def has_metric(self, reason):
        with contextlib.closing(http.client.HTTPConnection(self.metrics, timeout=10)) as link:
            link.request("GET", "/metrics")
            lines = link.getresponse().read().decode().splitlines()
        return any(f'reason="{reason}"' in it and it.endswith(" 1") for it in lines)

    def holds(self):
        nodes = self.json("cluster", "status")["nodes"]
        return {reason for node in nodes for reason in node["cleanup_holds"]}


def remove_a_default(week):
    for node in week.nodes:
        with week.stopped(node):
            week.defaults[node] = []
            week.start(node)
            assert week.processes.pop(node).wait(TIMEOUT_S) == 78
            week.await_log(node, "start once with --override log.retention.ms=604800000")
            week.defaults[node] = ["--override", "log.retention.ms=604800000"]
        week.settle()
        assert ("differing_defaults" in week.holds()) == (node < 3)
        week.until("the metric agrees",
                   lambda node=node: week.has_metric("differing_defaults") == (node < 3))


def shorten_a_retention(week):
    week.run("topic", "alter", "logs", "--config", "retention.ms=1000")


def move_the_directories(week):
    with week.stopped(2):
        for index, disk in enumerate(week.disks[2]):
            week.disks[2][index] = shutil.copytree(disk, f"{disk}-larger")
            shutil.rmtree(disk)


def add_a_disk(week):
    added = f"{week.data(1)}-third"
    with week.stopped(1):
        week.disks[1].append(added)
    week.await_log(1, f"{added} has no shard")
    assert week.findings(1, "shards")[2].startswith(f"advice: {added} has no shard")
    week.settle()
    with week.stopped(1):
        shutil.move(f"{week.disks[1][1]}/shard-1", added)
    week.await_log(1, f"{added} has shard-1")


def replace_one_disk(week):
    with week.stopped(3):
        shutil.rmtree(week.disks[3][1])
        os.mkdir(week.disks[3][1])
        report = week.offline(3, "cluster", "recover", "--replaced-disk")
        assert report["shards"] == [1] and report["lost"] == [], report
        assert week.findings(3, "shards")[0].startswith("problem")
        week.start(3)
        assert week.processes.pop(3).wait(TIMEOUT_S) == 73
        week.await_log(3, "--replaced-disk")
        week.offline(3, "cluster", "recover", "--replaced-disk", "--execute")


def replace_a_node(week):
    week.end([2], signal.SIGKILL)
    for disk in week.disks[2]:
        shutil.rmtree(disk)
    week.start_serving(2)


def restart_all(week):
    week.end(week.nodes, signal.SIGTERM)
    for node in week.nodes:
        week.start(node)


def wipe_an_idle_node(week):
    for disk in week.disks[1]:
        shutil.rmtree(disk)
    assert week.processes[1].wait(TIMEOUT_S) == 74
    assert any("were deleted" in line for line in week.log(1))
    assert week.attempt("cluster", "status", "--check").returncode == 1
    week.start(1)
    week.run("cluster", "status", "--wait", "50s")


def main(thalweg, folder):
    with Week(thalweg, f"{folder}/week") as week:
        week.await_healthy()
        for topic, policy in ((TOPIC, "delete"), ("logs", "delete"), ("table", "compact")):
            week.run("topic", "create", topic, "--partitions", 6,
                     "--config", f"cleanup.policy={policy}", "--config", "segment.ms=1000")
        with week.load(TOPIC, "logs", "table"):
            for operation in (remove_a_default, shorten_a_retention, move_the_directories,
                              add_a_disk, replace_one_disk, replace_a_node, restart_all):
                print(operation.__name__, flush=True)
                operation(week)
                week.settle()
                assert week.copies() == [], week.copies()
        wipe_an_idle_node(week)

        week.until("the short retention applies", lambda: not week.read("logs"))
        assert set(week.acknowledged) <= set(week.values())
        week.verify()
        week.run("cluster", "status", "--check")
        assert week.copies() == [] and not week.holds(), week.run("cluster", "status")
        print(f"all {len(week.acknowledged)} acknowledged records are there")


main(*sys.argv[1:])
