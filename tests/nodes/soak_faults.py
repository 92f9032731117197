"""The soak's faults. All are of class A in src/docs/guarantees.md, and one ends before the next.

No fault runs a command that changes anything: the cluster must heal by itself.
"""

import collections
import random
import signal
import time
from collections.abc import Callable
from functools import partial

from sick_faults import repeated
from soak_cluster import SoakCluster, Timeline
from soak_load import Load
from soak_watch import STORE_ERRORS, Watch

#: The longer pause gets a node fenced.
SHORT_PAUSE_S, SILENCE_S = 0.4, 2.5
SLOW_S_MAX = 90


class Faults:
    def __init__(self, cluster: SoakCluster, load: Load, watch: Watch, timeline: Timeline,
                 seed: int) -> None:
        self.cluster, self.load, self.watch, self.note = cluster, load, watch, timeline.note
        self.dice = random.Random(seed)
        #: This node is not restarted after its upgrade, so that a leak adds up in its process.
        self.survivor = self.dice.choice(cluster.nodes)
        self.victims = [it for it in cluster.nodes if it != self.survivor]
        self.counts = collections.Counter[str]()
        self.demotions = 0
        #: The nodes that fell silent again and again, and were not named as slow.
        self.unnamed: list[int] = []
        self.repeatable = {it.__name__: it for it in (
            self.kill, self.slow_node, self.replaced_disk, self.dead_node, self.store_outage)}

    def suffer(self, fault: Callable[[], None]) -> None:
        fault()
        self.counts[fault.__name__] += 1
        self.cluster.await_healthy()
        self.note("  the cluster is healthy")
        self.load.await_acks()
        self.load.await_readers()
        self.note("  the clients have caught up")

    def upgrade(self) -> None:
        cluster = self.cluster
        for node in self.dice.sample(cluster.nodes, len(cluster.nodes)):
            self.note(f"upgrade of node {node}")
            cluster.await_healthy()
            cluster.end([node], signal.SIGTERM)
            cluster.programs[node] = cluster.thalweg
            cluster.start(node)
            cluster.until(f"node {node} is back", partial(cluster.is_healthy, node))
            self.load.await_acks()

    def kill(self) -> None:
        nodes = self.dice.sample(self.victims, self.dice.choice([1, 1, 2, 3]))
        seconds = self.dice.uniform(0, 6)
        self.note(f"kill of the nodes {nodes} for {seconds:.0f} s")
        self.cluster.end(nodes, signal.SIGKILL)
        self.cluster.run_for(seconds)
        for node in nodes:
            self.cluster.start(node)

    def slow_node(self) -> None:
        cluster = self.cluster
        node, witness = self.dice.sample(cluster.nodes, 2)
        pause_s = self.dice.choice([SHORT_PAUSE_S, SILENCE_S])
        self.note(f"slow node {node}: it is paused for {pause_s} s of every {2 * pause_s}")
        send, end = cluster.processes[node].send_signal, time.monotonic() + SLOW_S_MAX

        def outcome() -> str | None:
            row = cluster.described(node, witness)
            if row.get("slow_cause"):
                return "demoted" if row["demoted_by"] else "named as slow"
            return "not named as slow" if time.monotonic() > end else None

        with repeated(partial(send, signal.SIGSTOP), partial(send, signal.SIGCONT), pause_s,
                      2 * pause_s):
            found = cluster.until(f"node {node} is slow", outcome)
            self.note(f"  it is {found}")
            self.load.await_acks()
        self.demotions += found == "demoted"
        # Short pauses count only beside those of the other nodes, which a busy machine adds to.
        if found == "not named as slow" and pause_s == SILENCE_S:
            self.unnamed.append(node)

    def replaced_disk(self) -> None:
        node = self.dice.choice(self.victims)
        self.cluster.await_healthy()
        self.note(f"replaced disk of node {node}")
        self.cluster.end([node], signal.SIGKILL)
        self.cluster.replace_volume(node)
        self.cluster.start(node)

    def dead_node(self) -> None:
        cluster = self.cluster
        node, is_disk_lost = self.dice.choice(self.victims), self.dice.random() < 0.5
        row = partial(cluster.described, node, self.survivor)
        self.note(f"dead node {node}")
        cluster.end([node], signal.SIGKILL)
        cluster.until(f"node {node} is replaced",
                      lambda: (row().get("replacement") or {}).get("state") == "replaced")
        self.load.await_acks()
        self.note(f"  it is replaced, and returns with {'a new' if is_disk_lost else 'its'} disk")
        if is_disk_lost:
            cluster.replace_volume(node)
        cluster.start(node)
        cluster.until(f"node {node} has replicas again", lambda: row().get("in_sync"))

    def store_outage(self) -> None:
        store, errors = self.cluster.store, self.watch.count(STORE_ERRORS)
        hangs, seconds = self.dice.random() < 0.5, self.dice.uniform(10, 25)
        self.note(f"store outage: MinIO is {'paused' if hangs else 'killed'}")
        begin, end = (store.pause, store.resume) if hangs else (store.kill, store.start)
        begin()
        self.cluster.run_for(seconds)
        self.cluster.until("requests to the store fail",
                           lambda: self.watch.count(STORE_ERRORS) > errors)
        self.load.await_acks()
        end()
        self.note("  the store is back")
