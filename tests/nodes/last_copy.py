"""An operator's mistakes on three real nodes destroy no last copy of a record.

    last_copy.py THALWEG FOLDER

Only Thalweg's own commands are used.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import time

from loopback import POLL_S, TIMEOUT_S, Cluster

TOPIC = "orders"


class OperatedCluster(Cluster):
    def __init__(self, thalweg, folder):
        os.mkdir(folder)
        super().__init__(thalweg, folder, 3, ["--override", "auto.balance.enable=false"])
        self.shards = dict.fromkeys(self.nodes, 2)

    def node_options(self, node):
        return [*super().node_options(node), "--shards", str(self.shards[node])]

    def attempt(self, *words, stdin=""):
        servers = ",".join(self.addresses[node] for node in self.processes)
        line = [self.thalweg, *map(str, words), "--bootstrap-server", servers]
        return subprocess.run(line, input=stdin, capture_output=True, text=True, check=False,
                              timeout=TIMEOUT_S)

    def run(self, *words, stdin=""):
        done = self.attempt(*words, stdin=stdin)
        assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
        return done.stdout

    def json(self, *words):
        return json.loads(self.run(*words, "--output", "json"))

    def until(self, what, condition):
        deadline = time.monotonic() + TIMEOUT_S
        while not condition():
            self.assert_alive()
            assert time.monotonic() < deadline, f"never: {what}"
            time.sleep(POLL_S)

    def partitions(self):
        described = self.attempt("topic", "describe", TOPIC, "--output", "json")
        return json.loads(described.stdout)[0]["partitions"] if described.returncode == 0 else []

    def await_partitions(self, what, condition):
        self.until(what, lambda: any(map(condition, self.partitions())))

    def await_serving(self, node):
        self.until(f"node {node} serves",
                   lambda: self.command(self.addresses[node], "status").returncode == 0)

    def elect(self):
        self.await_partitions("a partition is offline", lambda it: it["leader"] < 0)
        self.until("the election succeeds",
                   lambda: self.attempt("cluster", "elect", "--execute").returncode == 0)

    def read(self, topic=TOPIC):
        text = self.run("consume", topic, "--from-beginning", "--until-end", "--output", "json")
        return [json.loads(line) for line in text.splitlines()]

    def values(self):
        return [record["value"] for record in self.read()]

    def copies(self):
        return self.json("cluster", "set-aside", "list")["copies"]


def content(records):
    return [(it["key"], it["value"], it["headers"], it["timestamp"]) for it in records]


def elect_the_shorter_log(cluster):
    """Returns the records that only the replica which was down during the election had."""
    cluster.run("topic", "create", TOPIC, "--partitions", 1, "--replication-factor", 2,
                "--config", "min.insync.replicas=1")
    cluster.await_partitions("it has a leader", lambda it: len(it["in_sync"]) == 2)
    complete, stale = (broker // 1000 for broker in cluster.partitions()[0]["replicas"])
    cluster.run("produce", TOPIC, stdin="both\n")
    cluster.end([stale], signal.SIGKILL)
    cluster.await_partitions("the ISR shrinks", lambda it: len(it["in_sync"]) == 1)
    lines = "".join(f"key {number}:{'x' * 500}\n" for number in range(3000))
    cluster.run("produce", TOPIC, "--key-separator", ":", "--header", "from=test",
                "--compression", "lz4", stdin=lines)
    lost = cluster.read()[1:]
    cluster.end([complete], signal.SIGKILL)
    cluster.start(stale)
    cluster.await_serving(stale)
    cluster.elect()

    listed = cluster.attempt("cluster", "set-aside", "list")
    assert listed.returncode == 75 and f"Node {complete} could not" in listed.stdout, listed
    cluster.run("produce", TOPIC, stdin="new\n")
    cluster.start(complete)
    cluster.await_serving(complete)
    cluster.await_partitions("the replica is back", lambda it: len(it["in_sync"]) == 2)
    assert any("sets them aside" in line for line in cluster.log(complete))
    return lost


def unclean_election(cluster):
    lost = elect_the_shorter_log(cluster)
    assert cluster.values() == ["both", "new"]
    [copy] = cluster.copies()
    assert (copy["topic"], copy["start_offset"], copy["end_offset"]) == (TOPIC, 1, 3001), copy
    name = copy["copy"]

    cluster.run("topic", "create", "recovered", "--partitions", 1, "--replication-factor", 2)
    cluster.run("cluster", "set-aside", "restore", name, "--to", "recovered")
    assert content(cluster.read("recovered")) == content(lost)
    assert cluster.json("cluster", "set-aside", "restore", name)["restored"] == 3000
    assert content(cluster.read()[2:]) == content(lost)

    nodes = cluster.json("cluster", "status")["nodes"]
    counts = {it["id"]: it["set_aside_copies"] for it in nodes}
    assert counts == {1000: 0, 2000: 0, 3000: 0, copy["broker"]: 1}, counts
    refused = cluster.attempt("cluster", "remove-node", name.split(".")[0])
    assert refused.returncode == 1 and "set aside" in refused.stderr, refused

    cluster.run("cluster", "set-aside", "delete", name)
    assert cluster.attempt("cluster", "set-aside", "delete", name, "1.0.99", "--execute").returncode
    assert cluster.copies() == [copy]
    cluster.run("cluster", "set-aside", "delete", name, "--execute")
    assert cluster.copies() == []


def start_without_the_disk(cluster):
    cluster.run("topic", "create", TOPIC, "--partitions", 6, "--replication-factor", 1)
    for partition in range(6):
        cluster.run("produce", TOPIC, "--partition", partition, stdin=f"{partition}\n")
    disk = f"{cluster.folder}/unmounted"
    cluster.end([3], signal.SIGTERM)
    os.rename(cluster.data(3), disk)
    cluster.shards[3] = 1
    cluster.start(3)
    cluster.await_serving(3)
    cluster.end([3], signal.SIGTERM)

    shutil.rmtree(cluster.data(3))
    os.rename(disk, cluster.data(3))
    cluster.shards[3] = 2
    cluster.start(3)
    cluster.await_serving(3)
    cluster.elect()

    assert sorted(cluster.values()) == list("012345")


def main(thalweg, folder):
    for story in (unclean_election, start_without_the_disk):
        with OperatedCluster(thalweg, f"{folder}/{story.__name__}") as cluster:
            cluster.await_healthy()
            story(cluster)
            print(f"{story.__name__}: nothing is lost")


main(*sys.argv[1:])
