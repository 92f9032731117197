"""Starts three nodes on the data of an earlier version, runs a check, and compares the replicas.

    kept_cluster.py THALWEG FOLDER COMMAND...

FOLDER has the data directories n1 to n3. {} in the command becomes the addresses of the nodes.
"""

import subprocess
import sys

from harness import Cluster


def main(thalweg, folder, *command):
    # The committed offsets grow old with the fixture.
    options = ["--shards", "2", "--override", "offsets.retention.minutes=1000000000"]
    with Cluster(thalweg, folder, 3, options) as cluster:
        cluster.await_healthy()
        subprocess.run([word.replace("{}", cluster.servers) for word in command], check=True)
        cluster.verify()


main(*sys.argv[1:])
