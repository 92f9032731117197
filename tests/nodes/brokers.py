"""Three brokers as one cluster, each on a machine of its own: Thalweg's, or those of Apache Kafka.

Both are asked by `thalweg cluster status` whether they are whole.
"""

import json
import os
import shutil
import signal
import subprocess
from functools import partial

import machines
from clients import QUIET
from confluent_kafka.admin import AdminClient
from harness import assert_running, spawn, wait_for

PORT = 9092
#: Where the nodes find each other.
INNER_PORT = 9192
LOOK_S = 0.05
#: The node with a disk of its own, which can be full without harm to anybody else.
LIMITED = 3


class Cluster:
    #: How long it may take to be whole again, or to end when told to.
    deadline_s = 120
    #: Faults that it does not survive.
    spared = ()
    #: Whether the node LIMITED keeps its data in memory, on a file system of its own.
    has_limited_disk = True

    def __init__(self, folder, thalweg):
        self.folder, self.thalweg = folder, thalweg
        self.processes = {}
        for node in machines.nodes():
            os.makedirs(self.disk(node))
        if self.has_limited_disk:
            machines.give_disk(self.disk(LIMITED))

    def disk(self, node):
        return f"{self.folder}/disk{node}"

    def data(self, node):
        return f"{self.disk(node)}/data"

    def start(self, node):
        self.processes[node] = spawn(
            machines.on(node, self.command(node)), f"{self.folder}/node{node}.log",
            env={**os.environ, **self.environment})

    def start_all(self):
        for node in machines.nodes():
            self.start(node)

    def signal(self, node, what):
        self.processes[node].send_signal(what)

    def kill(self, *nodes):
        for node in nodes:
            assert_running(f"node {node}", self.processes[node])
            self.signal(node, signal.SIGKILL)
        for node in nodes:
            self.processes.pop(node).wait()

    def stop(self, *nodes):
        for node in nodes:
            self.signal(node, signal.SIGTERM)
        for node in nodes:
            status = self.processes.pop(node).wait(self.deadline_s)
            assert status in self.good_ends, f"node {node} ended with status {status}"

    def restart(self, node):
        self.stop(node)
        self.start(node)
        self.await_whole()

    def wipe(self, node):
        shutil.rmtree(self.data(node))

    def servers(self):
        return ",".join(f"{machines.address(node)}:{PORT}" for node in machines.nodes())

    def status(self, node):
        """The cluster as this node sees it; None: it does not answer."""
        server = f"{machines.address(node)}:{PORT}"
        asked = [self.thalweg, "cluster", "status", "--output", "json",
                 "--bootstrap-server", server]
        told = subprocess.run(asked, capture_output=True, check=False, timeout=self.deadline_s)
        return json.loads(told.stdout) if told.returncode == 0 else None

    def led_by(self, node):
        """Pairs of topic and partition."""
        admin = AdminClient({"bootstrap.servers": self.servers(), "log_level": QUIET})
        told = admin.list_topics(timeout=self.deadline_s)
        own = {it.id for it in told.brokers.values() if it.host == machines.address(node)}
        assert own, f"node {node} is none of the brokers: {told.brokers}"
        return {(name, partition.id) for name, topic in told.topics.items()
                for partition in topic.partitions.values() if partition.leader in own}

    def processor_seconds(self):
        """Of each node, since its start."""
        def of(process):
            with open(f"/proc/{process.pid}/stat", encoding="ascii") as stat:
                user, system = stat.read().rsplit(")", 1)[1].split()[11:13]
            return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")
        return [of(self.processes[node]) for node in machines.nodes()]

    def has_full_disk(self, node):
        """True if another node says so."""
        told = self.status(1 + node % machines.COUNT)
        address = f"{machines.address(node)}:{PORT}"
        return told is not None and any(
            each["address"] == address and each["has_disk_trouble"] and each["is_disk_full"]
            for each in told["nodes"])

    def is_whole(self, node):
        told = self.status(node)
        return (told is not None and len(told["nodes"]) == machines.COUNT
                and all(each["is_there"] for each in told["nodes"])
                and told["lack_replicas"] == told["below_minimum"] == 0
                and len(told["may_stop"]) == machines.COUNT)

    def assert_alive(self):
        for node, process in self.processes.items():
            assert_running(f"node {node}", process)

    def await_whole(self):
        """Each node must say so: one that was cut off does not know yet what it has missed."""
        for node in machines.nodes():
            wait_for(f"node {node} reports a whole cluster", partial(self.is_whole, node),
                     timeout_s=self.deadline_s, poll_s=LOOK_S, check=self.assert_alive,
                     describe=partial(self.status, node))


class Thalweg(Cluster):
    name = "thalweg"
    good_ends = [0]
    #: What was not flushed is gone with the process, if the broker was built for that.
    environment = {"THALWEG_FAULTS": "volatile-disk"}

    def __init__(self, folder, thalweg, overrides=(), earlier=None, shards=1):
        super().__init__(folder, thalweg)
        self.earlier, self.shards = earlier, shards
        #: What each node runs from its next start on.
        self.programs = dict.fromkeys(machines.nodes(), earlier or thalweg)
        self.overrides = [word for each in overrides for word in ("--override", each)]
        with open(f"{folder}/secret", "w", encoding="ascii") as secret:
            secret.write("only these three know it\n")
        os.chmod(secret.name, 0o600)

    def command(self, node):
        # With more cores than there are, no node ties its thread to the one that others use.
        return [self.programs[node], "serve", *self.overrides, "--dev", "--cores", "8",
                "--shards", str(self.shards), "--node-id", str(node), "--data-dir", self.data(node),
                "--listen", f"{machines.address(node)}:{PORT}",
                "--peer-secret-file", f"{self.folder}/secret", "--peers",
                ",".join(f"{machines.address(each)}:{INNER_PORT}" for each in machines.nodes())]


class Kafka(Cluster):
    """Brokers and controllers in one process each, with the settings that keep records safe."""

    name = "kafka"
    #: It ends, and does not start again before there is room.
    spared = ("full",)
    deadline_s = 300
    good_ends = [0, 128 + signal.SIGTERM]
    environment = {}
    cluster_id = "dGhhbHdlZy1ub2Rlcy0xMA"

    def __init__(self, folder, thalweg, jars):
        super().__init__(folder, thalweg)
        self.jars = jars

    def java(self, *words):
        # It starts sooner so, and there is little to do.
        return ["java", "-Xmx384m", "-XX:TieredStopAtLevel=1", "-cp", f"{self.jars}/*", *words]

    def command(self, node):
        settings = f"{self.folder}/node{node}.properties"
        if not os.path.exists(self.data(node)):
            own = machines.address(node)
            voters = ",".join(f"{each}@{machines.address(each)}:{INNER_PORT}"
                              for each in machines.nodes())
            with open(settings, "w", encoding="ascii") as lines:
                lines.write(f"""process.roles=broker,controller
node.id={node}
controller.quorum.voters={voters}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://{own}:{PORT},CONTROLLER://{own}:{INNER_PORT}
log.dirs={self.data(node)}
default.replication.factor=3
min.insync.replicas=2
group.initial.rebalance.delay.ms=0
""")
            subprocess.run(self.java("kafka.tools.StorageTool", "format", "-t", self.cluster_id,
                                     "-c", settings), check=True, capture_output=True)
        return self.java("kafka.Kafka", settings)
