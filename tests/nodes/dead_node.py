"""Four nodes lose one, replace it by themselves, and then lose a second one.

    dead_node.py THALWEG FOLDER

Both are voters, and the first is the controller. Every partition still takes writes with acks=all,
a group still commits, and no acknowledged record is lost.
"""

import itertools
import json
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness import Cluster

TOPIC, PARTITIONS = "orders", 8
DELAY_KEY = "auto.balance.dead.node.ms"


class LoadedCluster(Cluster):
    mode = ("--dev", "--cores", "1")

    def __init__(self, thalweg: str, folder: str) -> None:
        os.mkdir(folder)
        super().__init__(thalweg, folder, 4)
        self.acknowledged: list[str] = []
        self.numbers = itertools.count()

    def write(self, partition: int) -> bool:
        """Produces with acks=all, which is the default."""
        values = [str(next(self.numbers)) for _ in range(50)]
        done = self.attempt("produce", TOPIC, "--partition", partition, stdin="\n".join(values))
        if done.returncode == 0:
            self.acknowledged.extend(values)
        return done.returncode == 0

    def write_until(self, is_done: threading.Event) -> None:
        for partition in itertools.cycle(range(PARTITIONS)):
            self.write(partition)
            if is_done.wait(0.03):
                return

    def status(self) -> dict[str, Any]:
        done = self.attempt("cluster", "status", "--output", "json")
        return dict(json.loads(done.stdout)) if done.returncode == 0 else {"nodes": []}

    def voters(self) -> list[int]:
        return [it["id"] // 1000 for it in self.status()["nodes"] if it["has_vote"]]

    def await_replacement(self, node: int, state: str) -> dict[str, Any]:
        def replacement() -> dict[str, Any] | None:
            all_nodes = self.status()["nodes"]
            found = [it["replacement"] for it in all_nodes if it["id"] == node * 1000]
            return found[0] if found and found[0] and found[0]["state"] == state else None

        return self.until(f"node {node} is {state}", replacement, self.status)

    def read(self, *flags: str) -> list[str]:
        return self.run("consume", TOPIC, "--from-beginning", "--until-end", *flags).splitlines()


def lose_two_voters(cluster: LoadedCluster) -> None:
    first = cluster.status()["metadata_leader"] // 1000
    second = next(it for it in cluster.voters() if it != first)

    cluster.end([first], signal.SIGKILL)
    waiting = cluster.await_replacement(first, "waiting")
    assert 1_700 < waiting["seconds_left"] <= 1_800, waiting
    assert waiting["text"] in cluster.run("cluster", "status"), waiting
    cluster.run("config", "set", "--all-brokers", f"{DELAY_KEY}=3000")
    print(cluster.await_replacement(first, "replaced")["text"])
    others = [it for it in cluster.nodes if it != first]
    cluster.until("the other nodes vote", lambda: cluster.voters() == others, cluster.status)
    cluster.until("any other node may stop", lambda: len(cluster.status().get("may_stop", [])) == 3,
                  cluster.status)

    cluster.end([second], signal.SIGKILL)
    print(cluster.await_replacement(second, "blocked")["text"])


def main(thalweg: str, folder: str) -> None:
    with LoadedCluster(thalweg, f"{folder}/dead_node") as cluster:
        cluster.run("cluster", "status", "--wait", "60s")
        cluster.run("topic", "create", TOPIC, "--partitions", PARTITIONS)
        assert all(cluster.write(partition) for partition in range(PARTITIONS))
        before = cluster.read("--group", "billing")

        is_done = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(cluster.write_until, is_done)
            try:
                lose_two_voters(cluster)
            finally:
                is_done.set()
        writer.result()

        assert all(cluster.write(partition) for partition in range(PARTITIONS))
        assert cluster.status()["below_minimum"] == 0, cluster.status()
        stored = cluster.read()
        assert set(cluster.acknowledged) <= set(stored) and len(set(stored)) == len(stored)
        assert sorted(before + cluster.read("--group", "billing")) == sorted(stored)
        assert cluster.read("--group", "billing") == []
        print(f"all {len(cluster.acknowledged)} acknowledged records are there, once each")


if __name__ == "__main__":
    main(*sys.argv[1:])
