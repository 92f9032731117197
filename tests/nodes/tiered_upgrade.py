"""Nodes of the last release with a tiered topic are upgraded one by one, and go back.

    python tiered_upgrade.py THALWEG FOLDER RELEASED

After each restart more records move to the bucket, and all are read from there.
"""

import signal
import sys
from pathlib import Path

from tiered_harness import TieredCluster

RECORDS_PER_ROUND = 200


def lines(numbers: range) -> str:
    return "".join(f"{number}\n" for number in numbers)


def await_serving(cluster: TieredCluster) -> None:
    cluster.await_ready()
    if len(cluster.nodes) > 1:
        cluster.await_healthy()


def tier_more(cluster: TieredCluster, start: int) -> int:
    """Writes records from the offset `start`, and reads all once they have moved. Returns the end."""
    end = start + RECORDS_PER_ROUND
    await_serving(cluster)
    cluster.run("produce", "events", stdin=lines(range(start, end)))
    cluster.until("all records move", lambda: cluster.local_start("events", 0) == end)
    read = cluster.run("consume", "events", "--from-beginning", "--max-messages", end)
    assert read == lines(range(end))
    return end


def check(thalweg: str, folder: Path, released: str, count: int) -> None:
    # The released program is not optimised, so the upgraded nodes would demote it as slow.
    settings = {"remote.log.storage.url": f"file://{folder}/bucket", "auto.demote.enable": "false"}
    with TieredCluster(released, str(folder), count, settings) as cluster:
        await_serving(cluster)
        cluster.create_tiered("events")
        end = tier_more(cluster, 0)
        for program in thalweg, released:
            cluster.thalweg = program
            for node in cluster.nodes:
                cluster.end([node], signal.SIGTERM)
                cluster.start(node)
                end = tier_more(cluster, end)
        print(f"{count} nodes have tiered {end} records")


def main(thalweg: str, top: str, released: str) -> None:
    for count in (1, 3):
        folder = Path(top, f"nodes-{count}")
        folder.mkdir()
        check(thalweg, folder, released, count)


if __name__ == "__main__":
    main(*sys.argv[1:])
