"""An operator's mistakes on three real nodes destroy no last copy of a record.

    last_copy.py THALWEG FOLDER

Only Thalweg's own commands are used, except to set a quota and to get a producer id.
"""

import contextlib
import filecmp
import json
import os
import shutil
import signal
import struct
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from harness import TIMEOUT_S, Cluster
from raw_client import Connection, array, frame, number_at, string

TOPIC = "orders"


class OperatedCluster(Cluster):
    def __init__(self, thalweg, folder):
        os.mkdir(folder)
        super().__init__(thalweg, folder, 3, ["--override", "auto.balance.enable=false"])
        self.shards = dict.fromkeys(self.nodes, 2)
        self.is_alone = False

    def node_options(self, node):
        options = super().node_options(node)
        return [*options[:-2 if self.is_alone else None], "--shards", str(self.shards[node])]

    def begin_alone(self):
        """Replaces the cluster by node 1 with an empty directory, and without --peers."""
        self.end(self.nodes, signal.SIGKILL)
        for node in self.nodes:
            shutil.rmtree(self.data(node))
        self.is_alone = True
        self.start_serving(1)

    def start_serving(self, node):
        self.start(node)
        self.await_serving(node)

    @contextlib.contextmanager
    def stopped(self, node):
        self.end([node], signal.SIGTERM)
        yield self.data(node)
        self.start_serving(node)

    def json(self, *words):
        return json.loads(self.run(*words, "--output", "json"))

    def offline(self, node, *words):
        """Runs a command on a node's directories, and returns its output as JSON."""
        options = self.node_options(node)
        line = [self.thalweg, *words, "--data-dir", options[options.index("--data-dir") + 1]]
        done = subprocess.run([*line, "--output", "json"], capture_output=True, check=False)
        assert done.stdout, done
        return json.loads(done.stdout)

    def findings(self, node, what):
        found = self.offline(node, "doctor", "--listen", self.addresses[node])["findings"]
        return [f"{it['state']}: {it['found']}" for it in found if it["what"] == what]

    def await_log(self, node, text):
        self.until(f"node {node} says '{text}'", lambda: any(text in it for it in self.log(node)))

    def partitions(self):
        described = self.attempt("topic", "describe", TOPIC, "--output", "json")
        return json.loads(described.stdout)[0]["partitions"] if described.returncode == 0 else []

    def count_leaders(self):
        return sum(it["leader"] >= 0 for it in self.partitions())

    def await_partitions(self, what, condition):
        self.until(what, lambda: any(map(condition, self.partitions())))

    def await_serving(self, node):
        self.until(f"node {node} serves",
                   lambda: self.command(self.addresses[node], "status").returncode == 0)

    def elect(self):
        self.await_partitions("a partition is offline", lambda it: it["leader"] < 0)

        def is_elected():
            shown = self.attempt("cluster", "elect", "--output", "json")
            plan = json.loads(shown.stdout or "{}").get("plan", "none")
            return self.attempt("cluster", "elect", "--execute", "--plan", plan).returncode == 0
        self.until("the election succeeds", is_elected)

    def read(self, topic=TOPIC):
        text = self.run("consume", topic, "--from-beginning", "--until-end", "--output", "json")
        return [json.loads(line) for line in text.splitlines()]

    def values(self):
        return [record["value"] for record in self.read()]

    def copies(self):
        return self.json("cluster", "set-aside", "list")["copies"]

    def limit_consumers(self, rate):
        entity = array([string("user") + string("ANONYMOUS")])
        quota = array([string("consumer_byte_rate") + struct.pack(">d?", rate, False)])
        with Connection(int(self.addresses[1].split(":")[1])) as connection:
            response = connection.call(frame(49, 0, array([entity + quota]) + b"\0"))
        assert number_at(response, 8) == 0, response


def content(records):
    return [(it["key"], it["value"], it["headers"], it["timestamp"]) for it in records]


def elect_the_shorter_log(cluster, values):
    """Returns the records that only the replica which was down during the election had."""
    cluster.run("topic", "create", TOPIC, "--partitions", 1, "--replication-factor", 2,
                "--config", "min.insync.replicas=1")
    cluster.await_partitions("it has a leader", lambda it: len(it["in_sync"]) == 2)
    complete, stale = (broker // 1000 for broker in cluster.partitions()[0]["replicas"])
    cluster.run("produce", TOPIC, stdin="both\n")
    cluster.end([stale], signal.SIGKILL)
    cluster.await_partitions("the ISR shrinks", lambda it: len(it["in_sync"]) == 1)
    lines = "".join(f"key {number}:{value}\n" for number, value in enumerate(values))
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
    lost = elect_the_shorter_log(cluster, ["x" * 500] * 3000)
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

    delete = ("cluster", "set-aside", "delete", name)
    plan = cluster.json(*delete)["plan"]
    assert plan == f"{name}@{copy['end_offset']}", plan
    shorter = f"{name}@{copy['end_offset'] - 1}"
    for refused in (["1.0.99", "--execute", "--plan", plan], ["--execute"],
                    ["--execute", "--plan", shorter]):
        assert cluster.attempt(*delete, *refused).returncode == 1, refused
    assert cluster.copies() == [copy]
    cluster.run(*delete, "--execute", "--plan", plan)
    assert cluster.copies() == []


def commands_that_share_a_quota(cluster):
    # Each value fills a batch, so a skipped offset is a skipped record.
    elect_the_shorter_log(cluster, [os.urandom(70_000).hex() for _ in range(8)])
    [copy] = cluster.copies()
    cluster.limit_consumers(400_000)

    def concurrently(*words):
        with ThreadPoolExecutor(3) as pool:
            return list(pool.map(lambda _: cluster.json("cluster", *words), range(3)))

    restores = concurrently("set-aside", "restore", copy["copy"])
    assert [it["restored"] for it in restores] == [8] * 3, restores
    # The restores have used up this lower quota on one replica.
    cluster.limit_consumers(330_000)
    cluster.run("cluster", "verify")
    restore_into_compacted(cluster, copy)
    delete_by_topic(cluster, copy)


def restore_into_compacted(cluster, copy):
    cluster.run("config", "set", "--topic", TOPIC, "cleanup.policy=compact")

    def is_refused():
        done = cluster.attempt("cluster", "set-aside", "restore", copy["copy"])
        return done.returncode == 1 and f"--to {TOPIC}" in done.stderr
    cluster.until("a restore needs --to", is_refused)


def delete_by_topic(cluster, copy):
    delete = ("cluster", "set-aside", "delete", "--topic")
    assert cluster.json(*delete, "another", "--execute")["copies"] == []
    shown = cluster.json(*delete, TOPIC)
    assert (shown["executed"], shown["copies"]) == (False, [copy]), shown
    assert cluster.attempt(*delete, TOPIC, "--execute").returncode == 1
    assert cluster.attempt(*delete, TOPIC, copy["copy"], "--execute").returncode == 2
    assert cluster.copies() == [copy]
    done = cluster.json(*delete, TOPIC, "--execute", "--plan", shown["plan"])
    assert done == {"executed": True, "copies": [copy]}, done
    assert cluster.copies() == []

    cluster.end([3], signal.SIGTERM)
    partial = cluster.attempt(*delete, TOPIC, "--execute")
    assert partial.returncode == 75 and "node 3 could not" in partial.stderr, partial


def start_without_the_disk(cluster):
    cluster.run("topic", "create", TOPIC, "--partitions", 6, "--replication-factor", 1,
                "--config", "shard.count=2")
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

    cluster.until("all partitions have leaders", lambda: cluster.count_leaders() == 6)
    assert sorted(cluster.values()) == list("012345")


def segment_put_back(cluster):
    cluster.shards[1] = 1
    cluster.begin_alone()
    cluster.run("topic", "create", TOPIC, "--partitions", 1)
    cluster.run("produce", TOPIC, stdin=f"{'x' * 100_000}\n" * 600)
    away = f"{cluster.folder}/away"
    with cluster.stopped(1) as data:
        segment = f"{data}/shard-0/00000002.journal"
        os.rename(segment, away)
    with cluster.stopped(1):
        shutil.copy(away, segment)

    cluster.run("produce", TOPIC, stdin=f"{'y' * 100_000}\n" * 600)
    cluster.end([1], signal.SIGTERM)

    assert filecmp.cmp(away, segment, shallow=False)
    assert any("neither served nor deleted" in line for line in cluster.log(1))


def segment_moved_while_running(cluster):
    cluster.shards[1] = 1
    cluster.begin_alone()
    cluster.run("topic", "create", "old", "--partitions", 1)
    cluster.run("produce", "old", stdin=f"{'x' * 100_000}\n" * 400)
    away = f"{cluster.folder}/away"
    os.rename(f"{cluster.data(1)}/shard-0/00000002.journal", away)

    cluster.run("topic", "delete", "old")
    cluster.run("produce", TOPIC, stdin=f"{'y' * 100_000}\n" * 600)

    with open(away, "rb") as moved:
        assert b"y" * 100 not in moved.read()


def check_segment_is_refused(cluster, substitute, message):
    cluster.shards[1] = 1
    cluster.begin_alone()
    cluster.run("produce", TOPIC, stdin="one\n")
    with cluster.stopped(1) as data:
        segment, away = f"{data}/shard-0/00000001.journal", os.path.abspath(f"{data}-away")
        os.rename(segment, away)
        substitute(away, segment)
        cluster.start(1)
        assert cluster.processes[1].wait(TIMEOUT_S) == 73
        assert any(message in line for line in cluster.log(1))
        [finding] = cluster.findings(1, "journal files")
        assert finding.startswith("problem") and message in finding, finding
        os.remove(segment)
        os.rename(away, segment)
    assert cluster.values() == ["one"]


def linked_segment(cluster):
    check_segment_is_refused(cluster, os.symlink, "is a symbolic link")


def hard_linked_segment(cluster):
    cluster.begin_alone()
    cluster.run("produce", TOPIC, stdin="one\n")
    with cluster.stopped(1) as data:
        shutil.copytree(data, f"{data}-links", copy_function=os.link)

    cluster.await_log(1, "has another hard link")
    [finding] = cluster.findings(1, "journal files")
    assert finding.startswith("advice") and "hard link" in finding, finding
    assert cluster.values() == ["one"]


def incomplete_segment(cluster):
    def copy_front(source, target):
        os.truncate(shutil.copy(source, target), 16 << 10)
        # A short spare file must not prevent the next start.
        with open(f"{os.path.dirname(target)}/00000009.journal", "wb") as spare:
            spare.truncate(1 << 20)

    check_segment_is_refused(cluster, copy_front, "00000001.journal is incomplete")


def misnamed_segment(cluster):
    cluster.begin_alone()
    cluster.run("produce", TOPIC, stdin="one\n")
    with cluster.stopped(1) as data:
        for name in ("000000002.journal", "100002.journal"):
            copy = shutil.copy(f"{data}/shard-0/00000001.journal", f"{data}/shard-0/{name}")
            cluster.start(1)
            assert cluster.processes[1].wait(TIMEOUT_S) == 73
            assert any(f"{name} is misnamed" in line for line in cluster.log(1))
            assert "is misnamed" in cluster.findings(1, "journal files")[0]
            os.remove(copy)
    assert cluster.values() == ["one"]


def emptied_shard(cluster):
    def reports():
        return [line for line in cluster.log(1) if "has no journal files" in line]

    cluster.shards[1] = 2
    cluster.begin_alone()
    with cluster.stopped(1) as data:
        assert not reports()
        shutil.rmtree(f"{data}/shard-1")
        os.mkdir(f"{data}/shard-1")
    cluster.until("the empty shard is reported", reports)
    assert all("shard-1" in line for line in reports())


def retention_in_a_bitnami_variable(cluster):
    cluster.options.append("--config-from-env")
    with mock.patch.dict(os.environ, KAFKA_CFG_LOG_RETENTION_HOURS="-1"):
        cluster.begin_alone()
    cluster.await_log(1, "log.retention.ms is '-1'")


def removal_by_broker_id(cluster):
    refused = cluster.attempt("cluster", "remove-node", "3000")
    assert refused.returncode == 1 and "broker id of node 3" in refused.stderr, refused


def backup_that_ran_alone(cluster):
    cluster.begin_alone()
    backup = f"{cluster.folder}/backup"
    with cluster.stopped(1) as data:
        shutil.copytree(data, backup)
    for number in range(10):
        cluster.run("topic", "create", f"deleted-{number}", "--partitions", 1)
        cluster.run("topic", "delete", f"deleted-{number}")
    with cluster.stopped(1):
        cluster.is_alone = False
        cluster.start(2)
        cluster.start(3)
    cluster.await_healthy()
    with cluster.stopped(1) as data:
        shutil.rmtree(data)
        os.rename(backup, data)
        cluster.is_alone = True
    server = ["--bootstrap-server", cluster.addresses[1]]
    subprocess.run([cluster.thalweg, "produce", "only-here", *server], input=b"one\n", check=True)
    cluster.end([1], signal.SIGTERM)

    cluster.is_alone = False
    cluster.start(1)
    cluster.until("it is refused", lambda: any(
        "diverging metadata" in line for node in cluster.nodes for line in cluster.log(node)))
    cluster.end([1], signal.SIGKILL)

    stored = subprocess.run([cluster.thalweg, "inspect", data], capture_output=True, check=False)
    assert b"only-here-0" in stored.stdout, stored


def older_shard_zero(cluster):
    backup = f"{cluster.folder}/backup"
    with cluster.stopped(1) as data:
        shutil.copytree(f"{data}/shard-0", backup)
    cluster.await_healthy()
    cluster.run("topic", "create", TOPIC, "--partitions", 6, "--replication-factor", 3,
                "--config", "shard.count=2")
    for partition in range(6):
        cluster.run("produce", TOPIC, "--partition", partition, stdin=f"{partition}\n")
    cluster.end(cluster.nodes, signal.SIGTERM)
    shutil.rmtree(f"{data}/shard-0")
    os.rename(backup, f"{data}/shard-0")

    line = [cluster.thalweg, "cluster", "recover", "--data-dir", data]
    dry_run = subprocess.run(line, capture_output=True, text=True, check=True)

    assert "also deletes the records of 3 partitions" in dry_run.stdout, dry_run.stdout


def init_producer(cluster):
    """Starts a transactional producer, and returns its producer id and epoch."""
    responses = []
    with Connection(int(cluster.addresses[1].split(":")[1])) as connection:
        def is_started():
            connection.call(frame(10, 1, string("tx") + b"\1"))
            responses.append(connection.call(frame(22, 1, string("tx") + struct.pack(">i", 9_000))))
            return number_at(responses[-1], 4) == 0

        cluster.until("the producer starts", is_started)
    return struct.unpack_from(">qh", responses[-1], 6)


def producer_that_outlives_a_restore(cluster):
    cluster.begin_alone()
    producer_id, _ = init_producer(cluster)
    backup = f"{cluster.folder}/backup"
    with cluster.stopped(1) as data:
        shutil.copytree(data, backup)
        shutil.rmtree(data)
        shutil.copytree(backup, data)
        assert not cluster.offline(1, "cluster", "recover", "--restored")["executed"]
    assert init_producer(cluster) == (producer_id, 1), "a moved directory is no restore"

    with cluster.stopped(1):
        shutil.rmtree(data)
        os.rename(backup, data)
        cluster.offline(1, "cluster", "recover", "--restored", "--execute")

    new_id, epoch = init_producer(cluster)
    assert new_id != producer_id
    cluster.end([1], signal.SIGTERM)
    cluster.start_serving(1)
    assert init_producer(cluster) == (new_id, epoch + 1)


def main(thalweg, folder):
    for story in (unclean_election, commands_that_share_a_quota, start_without_the_disk,
                  segment_put_back, segment_moved_while_running, linked_segment,
                  hard_linked_segment, incomplete_segment, backup_that_ran_alone, older_shard_zero,
                  misnamed_segment, emptied_shard, removal_by_broker_id,
                  retention_in_a_bitnami_variable, producer_that_outlives_a_restore):
        with OperatedCluster(thalweg, f"{folder}/{story.__name__}") as cluster:
            cluster.await_healthy()
            story(cluster)
            print(f"{story.__name__}: nothing is lost")


if __name__ == "__main__":
    main(*sys.argv[1:])
