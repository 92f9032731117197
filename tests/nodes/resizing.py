"""A cluster that an operator resizes, and clients with transactions that run meanwhile.

Nothing here expects a replica on a particular node, because the cluster balances itself too.
"""

import contextlib
import json
import signal
import subprocess

from clients import Client
from harness import TIMEOUT_S, Cluster, wait_for
from kafka import KafkaAdminClient, TopicPartition
from transactions import Transactions, count_faults

PARTITIONS = 3
NODES_MAX = 6
EXIT_TRY_AGAIN, EXIT_CONFIG = 75, 78
THROTTLE = "leader.replication.throttled.rate"


def broker_id(node):
    return node * 1000


class ResizedCluster(Cluster):
    """Starts with `count` nodes that have a list of peers, or with one that has no peer port."""

    def __init__(self, thalweg, folder, count, options=("--shards", "2")):
        super().__init__(thalweg, folder, NODES_MAX, options)
        self.peer_addresses = dict(zip(self.nodes, self.peers.split(",")))
        self.nodes = self.nodes[:count]
        peers = ",".join(self.peer_addresses[node] for node in self.nodes)
        self.flags = dict.fromkeys(self.nodes, ["--peers", peers] if count > 1 else [])

    def node_options(self, node):
        return ["--node-id", str(node), "--data-dir", self.data(node),
                "--listen", self.addresses[node], *self.flags[node]]

    def open_peer_port(self, node):
        """Takes effect at the node's next start."""
        self.flags[node] = ["--peer-address", self.peer_addresses[node]]

    def members(self):
        return ",".join(self.addresses[node] for node in self.nodes)

    def until(self, what, condition, describe=None):
        describe = describe or (lambda: self.status_text(self.members()))
        return super().until(what, condition, describe)

    def operate(self, *words):
        """Runs a command of `thalweg`, again if its exit code asks for that. Returns its output."""
        def succeeded():
            done = subprocess.run([self.thalweg, *words, "--bootstrap-server", self.members()],
                                  capture_output=True, text=True, check=False,
                                  timeout=2 * TIMEOUT_S)
            message = f"{words} exited with {done.returncode}: {done.stdout}{done.stderr}"
            if done.returncode == EXIT_TRY_AGAIN:
                raise TimeoutError(message)
            assert done.returncode == 0, message
            return done
        return wait_for("the command succeeds", succeeded, retried=(TimeoutError,)).stdout

    def status(self, *words):
        return json.loads(self.operate("cluster", "status", "--output", "json", *words))

    def await_started(self):
        """Waits until every node serves clients. Release 0.2.0 has no `--wait`."""
        def serves(node):
            return self.command(self.addresses[node], "status").returncode == 0
        self.until("the nodes serve clients", lambda: all(map(serves, self.nodes)))

    def await_check(self):
        """Waits until the health check passes, with exactly the known nodes. Returns the status."""
        status = self.status("--wait", f"{TIMEOUT_S}s")
        assert [it["id"] for it in status["nodes"]] == list(map(broker_id, self.nodes)), status
        self.assert_alive()
        return status

    def start_new(self, node):
        self.open_peer_port(node)
        self.flags[node] += ["--join", self.peer_addresses[self.nodes[0]]]
        self.nodes.append(node)
        self.start(node)

    def join(self, *nodes):
        """Starts new nodes, and waits until every node lists all as up."""
        for node in nodes:
            self.start_new(node)

        def lists_all(node):
            told = self.command(self.addresses[node], "status", "--output", "json")
            listed = json.loads(told.stdout)["nodes"] if told.returncode == 0 else []
            return sum(it["is_there"] for it in listed) == len(self.nodes)
        self.until(f"nodes {nodes} have joined", lambda: all(map(lists_all, self.nodes)))

    def restart(self, node, how):
        self.end([node], how)
        self.start(node)

    def reassign(self, topics, lists):
        """Gives partition N of each topic the nodes `lists[N]`."""
        plan = {TopicPartition(topic, partition): list(map(broker_id, nodes))
                for topic in topics for partition, nodes in enumerate(lists)}
        with contextlib.closing(KafkaAdminClient(bootstrap_servers=self.members())) as admin:
            errors = admin.alter_partition_reassignments(plan)
        assert errors == dict.fromkeys(plan), errors

    @contextlib.contextmanager
    def removal(self, node):
        """Runs `cluster remove-node` during the block, and then waits until the node has exited."""
        line = [self.thalweg, "cluster", "remove-node", str(node),
                "--bootstrap-server", self.members()]
        command = subprocess.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                                   text=True)
        try:
            first = command.stdout.readline()
            assert first.startswith(f"Replicas left on node {node}"), first
            yield
            output, _ = command.communicate(timeout=TIMEOUT_S)
            assert command.returncode == 0, f"remove-node {node}: {output}"
        finally:
            command.kill()
        assert self.processes[node].wait(TIMEOUT_S) == EXIT_CONFIG
        del self.processes[node]
        self.nodes.remove(node)

    def throttle(self):
        """Keeps every replica that has records to copy from catching up."""
        self.operate("config", "set", "--all-brokers", f"{THROTTLE}=1")

    def kill_during_move(self, node):
        """Kills and starts a node while the throttle holds a move back, and then lifts it."""
        self.until("a move has begun", lambda: self.status()["moves"])
        self.restart(node, signal.SIGKILL)
        self.until("a move outlasts the kill", lambda: self.status()["moves"])
        self.operate("config", "unset", "--all-brokers", THROTTLE)


class Topic:
    """One client writes transactions, and another reads what is committed as it arrives."""

    def __init__(self, name, writer, reader, cluster):
        self.name = name
        cluster.operate("topic", "create", name, "--partitions", str(PARTITIONS))
        servers, folder = cluster.members(), cluster.folder
        self.writer = Transactions(name, writer, servers, PARTITIONS, folder)
        self.reader = Client(f"{name}-reader", reader, [servers, name], PARTITIONS, folder)
        #: The numbers of each partition, in the order in which they first arrived. A group may
        #: deliver a record again after a rebalance.
        self.delivered = [{} for _ in range(PARTITIONS)]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for client in (*self.writer.clients, self.reader):
            client.process.kill()
            client.process.wait()

    def await_progress(self):
        """Waits until a new transaction is committed and delivered, and checks all deliveries."""
        writer = self.writer
        writer.look()
        # The transaction after the last known one may have begun already.
        known = max(writer.told, default=0) + 1

        def last_commit():
            writer.look()
            return max((number for number, is_committed in writer.told.items() if is_committed),
                       default=0)
        writer.clients[-1].wait(lambda: last_commit() <= known, TIMEOUT_S, "no new commit")
        last = last_commit()
        told = {number: end for number, end in writer.told.items() if number <= last}

        def faults():
            for partition, number in self.reader.new_lines():
                self.delivered[partition].setdefault(number)
            found = count_faults([list(numbers) for numbers in self.delivered], told)
            assert set(found) <= {"lost", "in part"}, f"{self.reader.name}: {dict(found)}"
            return dict(found)
        self.reader.wait(faults, TIMEOUT_S, "committed transactions were not delivered")

    def finish(self, servers):
        """Stops both clients, and checks the log from its start. Returns a summary."""
        self.await_progress()
        self.writer.servers = servers
        self.writer.finish()
        self.reader.finish()
        committed = self.writer.check()
        return (f"{self.name}: {committed} committed transactions are there once, and nothing of "
                f"{len(self.writer.told) - committed} aborted ones")
