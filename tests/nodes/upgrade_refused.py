"""Nodes of a release before the oldest peer are refused, and upgrade by a full stop.

    upgrade_refused.py THALWEG FOLDER OLDER

It needs only Python's library. OLDER is the program of that release.
"""

import re
import shutil
import signal
import sys
from pathlib import Path

from harness import TIMEOUT_S, Cluster

EXIT_OLDER_CLUSTER = 78
REFUSAL = re.compile(r"node (\d+) is refused: .* runs a release before .* stop all nodes")
RETENTION_MS = "987654321"


class Upgrade:
    """Three nodes with a topic, a group and a user."""

    def __init__(self, cluster: Cluster, thalweg: str) -> None:
        self.cluster, self.thalweg, self.older = cluster, thalweg, cluster.thalweg
        self.records = ""
        cluster.await_healthy()
        cluster.run("topic", "create", "events", "--partitions", 1,
                    "--config", f"retention.ms={RETENTION_MS}")
        cluster.run("user", "add", "alice", stdin="a password\n")
        self.write()
        cluster.run("consume", "events", "--group", "readers", "--from-beginning",
                    "--max-messages", 10)

    def start(self, node: int, program: str) -> None:
        self.cluster.thalweg = program
        self.cluster.start(node)
        self.cluster.thalweg = self.thalweg

    def write(self) -> None:
        """Writes more records, and checks that all are there once."""
        count = self.records.count("\n")
        more = "".join(f"{number}\n" for number in range(count, count + 100))
        self.cluster.run("produce", "events", stdin=more)
        self.records += more
        read = self.cluster.run("consume", "events", "--from-beginning",
                                "--max-messages", count + 100)
        assert read == self.records

    def refused_by(self, node: int) -> set[int]:
        return {int(it[1]) for it in map(REFUSAL.search, self.cluster.log(node)) if it}

    def change_times(self, node: int) -> dict[Path, int]:
        return {it: it.stat().st_ctime_ns for it in Path(self.cluster.data(node)).rglob("*")}

    def check_node_exits(self, node: int) -> None:
        """Starts this release on a node that is down, and then its former one again."""
        cluster = self.cluster
        Path(f"{cluster.data(node)}.log").unlink()
        self.start(node, self.thalweg)
        assert cluster.processes[node].wait(TIMEOUT_S) == EXIT_OLDER_CLUSTER
        del cluster.processes[node]
        refused = self.refused_by(node)
        assert refused and refused <= set(cluster.processes), cluster.log(node)
        self.write()

    def check_rolling_upgrade_is_refused(self) -> None:
        # The first node dials the others, and the last is dialled.
        for node in 1, 3:
            self.cluster.end([node], signal.SIGTERM)
            before = self.change_times(node)
            self.check_node_exits(node)
            assert before and self.change_times(node) == before, "the refused node has written"
            self.start(node, self.older)
            self.cluster.await_healthy()

    def check_empty_node_is_refused(self) -> None:
        self.cluster.end([2], signal.SIGTERM)
        shutil.rmtree(self.cluster.data(2))
        self.check_node_exits(2)
        shutil.rmtree(self.cluster.data(2))
        self.start(2, self.older)
        self.cluster.await_healthy()

    def check_full_stop_upgrades(self) -> None:
        cluster = self.cluster
        cluster.end(cluster.nodes, signal.SIGTERM)
        for node in 1, 2:
            Path(f"{cluster.data(node)}.log").unlink()
            self.start(node, self.thalweg)
        cluster.until("two nodes serve", lambda: cluster.attempt("topic", "list").returncode == 0)
        self.write()

        self.start(3, self.older)
        cluster.until("both refuse node 3", lambda: self.refused_by(1) == self.refused_by(2) == {3})
        cluster.end([3], signal.SIGKILL)
        self.write()

        self.start(3, self.thalweg)
        cluster.await_healthy()
        self.write()
        cluster.verify()
        assert RETENTION_MS in cluster.run("config", "describe", "--topic", "events")
        assert "alice" in cluster.run("user", "list")
        assert cluster.run("consume", "events", "--group", "readers", "--max-messages", 1) == "10\n"


def main(thalweg: str, top: str, older: str) -> None:
    folder = Path(top, "refused")
    folder.mkdir()
    with Cluster(older, str(folder), 3, ["--shards", "2"]) as cluster:
        upgrade = Upgrade(cluster, thalweg)
        upgrade.check_rolling_upgrade_is_refused()
        upgrade.check_empty_node_is_refused()
        upgrade.check_full_stop_upgrades()


if __name__ == "__main__":
    main(*sys.argv[1:])
