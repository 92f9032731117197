"""Nodes of the last release are upgraded one by one, and then tier a topic that they already had.

    python tiered_upgrade.py THALWEG FOLDER RELEASED

Tiering is refused while a node of that release is left. Afterwards the release refuses the data
directory, because it would take the local start for the log start.
"""

import signal
import sys
from pathlib import Path

from harness import TIMEOUT_S
from tiered_harness import TIERED_TOPIC, TieredCluster

RECORDS = "".join(f"{number}\n" for number in range(1000))
ENABLE = ("config", "set", "--topic", "events", *map("=".join, TIERED_TOPIC.items()))


def await_serving(cluster: TieredCluster) -> None:
    cluster.await_ready()
    if len(cluster.nodes) > 1:
        cluster.await_healthy()


def assert_whole(cluster: TieredCluster) -> None:
    assert cluster.run("consume", "events", "--from-beginning", "--max-messages", 1000) == RECORDS


def check(thalweg: str, folder: Path, released: str, count: int) -> None:
    settings = {"remote.log.storage.url": f"file://{folder}/bucket"}
    with TieredCluster(released, str(folder), count, {}) as cluster:
        await_serving(cluster)
        cluster.run("topic", "create", "events", "--partitions", 1)
        cluster.run("produce", "events", stdin=RECORDS)
        cluster.thalweg = thalweg
        for node in cluster.nodes:
            refused = cluster.attempt(*ENABLE)
            assert refused.returncode != 0, f"tiering is accepted before node {node} is upgraded"
            cluster.end([node], signal.SIGTERM)
            cluster.settings[node] = settings
            cluster.start(node)
            await_serving(cluster)

        cluster.until("tiering is accepted", lambda: cluster.attempt(*ENABLE).returncode == 0)
        cluster.until("all records move", lambda: cluster.local_start("events", 0) == 1000)
        assert_whole(cluster)

        cluster.end([1], signal.SIGTERM)
        cluster.thalweg, cluster.settings[1] = released, {}
        cluster.start(1)
        assert cluster.processes.pop(1).wait(TIMEOUT_S) != 0
        print(f"{count} nodes, with the release:", cluster.log(1)[-1])
        cluster.thalweg, cluster.settings[1] = thalweg, settings
        cluster.start(1)
        await_serving(cluster)
        assert_whole(cluster)


def main(thalweg: str, top: str, released: str) -> None:
    for count in (1, 3):
        folder = Path(top, f"nodes-{count}")
        folder.mkdir()
        check(thalweg, folder, released, count)


if __name__ == "__main__":
    main(*sys.argv[1:])
