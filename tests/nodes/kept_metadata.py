"""Opens the stored cluster of metadata version 17, which has a demoted node and a topic's width.

    kept_metadata.py THALWEG FOLDER COMMAND...

FOLDER has the data directories n1 to n3. {} in the command becomes the addresses of the nodes.
"""

import json
import re
import subprocess
import sys
from functools import partial

from harness import Cluster

#: The committed offsets grow old with the fixture.
OPTIONS = ["--shards", "2", "--override", "offsets.retention.minutes=1000000000"]


def has_only_a_demotion(cluster: Cluster) -> bool:
    done = cluster.attempt("cluster", "status", "--output", "json")
    rows = json.loads(done.stdout)["nodes"] if done.returncode == 0 else []
    found = [(it["demoted_by"], it["leads"] > 0) for it in rows]
    return found == [(None, True), (None, True), ("operator", False)]


def main(thalweg: str, folder: str, *command: str) -> None:
    with Cluster(thalweg, folder, 3, OPTIONS) as cluster:
        cluster.until("node 3 is still demoted", partial(has_only_a_demotion, cluster),
                      partial(cluster.status_text, cluster.servers))
        cluster.run("cluster", "promote", 3)
        cluster.await_healthy()
        configs = cluster.run("config", "describe", "--topic", "narrow")
        assert re.search(r"shard\.count\W+1\b", configs), configs
        records = cluster.run("consume", "narrow", "--from-beginning", "--until-end")
        assert sorted(map(int, records.split())) == list(range(100)), records
        subprocess.run([word.replace("{}", cluster.servers) for word in command], check=True)
        cluster.verify()


if __name__ == "__main__":
    main(*sys.argv[1:])
