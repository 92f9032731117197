"""An upgrade keeps the remembered defaults, set-aside copies and quarantined files of 0.3.0.

    kept_guards.py THALWEG FOLDER
"""

import os
import signal
import subprocess
import sys
from pathlib import Path

from last_copy import OperatedCluster

FIXTURES = Path(__file__).parent.parent / "fixtures/guards-dc72041"


def restart_all(cluster):
    cluster.end(cluster.nodes, signal.SIGTERM)
    for node in cluster.nodes:
        cluster.start(node)
    cluster.run("cluster", "status", "--wait", "50s")


def holds(cluster):
    return [list(it["cleanup_holds"]) for it in cluster.json("cluster", "status")["nodes"]]


def await_retention(cluster):
    """Returns once each node has applied the retention. It also fills and frees a segment."""
    cluster.run("topic", "create", "expiring", "--partitions", 3, "--config", "retention.ms=1")
    for partition in range(3):
        cluster.run("produce", "expiring", "--partition", partition,
                    stdin=f"{'x' * 100_000}\n" * 60)

    def is_empty():
        [topic] = cluster.json("topic", "describe", "expiring")
        return all(it["start_offset"] == 60 for it in topic["partitions"])
    cluster.until("the new records expire", is_empty)


def check(thalweg, folder, name):
    cluster = OperatedCluster(thalweg, f"{folder}/{name}")
    subprocess.run(["tar", "--zstd", "-xf", FIXTURES / f"{name}.tar.zst", "-C", cluster.folder,
                    "--strip-components=1"], check=True)
    cluster.nodes = [it for it in cluster.nodes if os.path.exists(cluster.data(it))]
    cluster.is_alone = name == "single"
    cluster.options += ["--override", "log.retention.check.interval.ms=1"]
    quarantined = Path(cluster.data(1), "shard-0/00100001.journal")
    before = quarantined.read_bytes()
    for node in cluster.nodes:
        cluster.offline(node, "doctor", "--accept-clock")
    with cluster:
        cluster.run("cluster", "status", "--wait", "50s")
        restart_all(cluster)
        await_retention(cluster)

        assert len(cluster.read("old")) == 3
        assert holds(cluster) == [["remembered_default"]] * len(cluster.nodes), holds(cluster)
        assert "Set log.retention.ms" in cluster.run("cluster", "status")

        cluster.options += ["--override", "log.retention.hours=168"]
        restart_all(cluster)
        cluster.until("the key's new value applies", lambda: not cluster.read("old"))
        assert not any(holds(cluster)), holds(cluster)
        if not cluster.is_alone:
            assert cluster.json("cluster", "set-aside", "restore", "1.0.1")["restored"] == 10
    assert quarantined.read_bytes() == before
    print(f"{name}: nothing is deleted")


for fixture in ("single", "three"):
    check(*sys.argv[1:], fixture)
