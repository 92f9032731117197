"""Secured nodes of the last release are upgraded one by one under load, and then stay closed.

    secured_upgrade.py THALWEG FOLDER RELEASED
"""

import itertools
import os
import shutil
import signal
import subprocess
import sys

from harness import TIMEOUT_S, free_ports
from secured_rollout import PARTITIONS, TOPIC, RolloutCluster, load, read

EXIT_REFUSED = 78


def check_refused(cluster, *options):
    """Starts a node that has the peer secret, but none of the other keys."""
    secret = cluster.files / "node-1/peer.secret"
    command = [cluster.thalweg, "serve", "--dev", "--cores", "1", "--listen", "127.0.0.1:0",
               "--console", "off", "--peer-secret-file", secret, *map(str, options)]
    ended = subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)
    assert ended.returncode == EXIT_REFUSED, ended.stderr
    for key in "sasl.enabled.mechanisms", "authorizer.class.name":
        assert f"--override {key}=" in ended.stderr, ended.stderr


def check_start_without_the_file(cluster, node, is_empty):
    cluster.end([node], signal.SIGTERM)
    if is_empty:
        shutil.rmtree(cluster.data(node))
    check_refused(cluster, "--node-id", node, "--peers", cluster.peers,
                  "--data-dir", cluster.data(node))
    if is_empty:
        shutil.rmtree(cluster.data(node))
    cluster.start(node)
    cluster.await_healthy()


def main(thalweg, folder, released):
    numbers, acknowledged = itertools.count(), []
    cluster = RolloutCluster(released, folder)
    cluster.stage = "require"
    # The released program is not optimised, so its nodes are slow beside the upgraded ones.
    cluster.options += ["--override", "auto.demote.enable=false"]
    secure = cluster.move_clients()
    with cluster:
        cluster.await_healthy()
        cluster.run("topic", "create", TOPIC, "--partitions", str(PARTITIONS))
        with load(secure, numbers, acknowledged) as await_progress:
            await_progress()
            cluster.thalweg = thalweg
            for node in cluster.nodes:
                cluster.end([node], signal.SIGTERM)
                await_progress()
                cluster.start(node)
                cluster.await_healthy()
                check_start_without_the_file(cluster, node, is_empty=False)
            check_start_without_the_file(cluster, 2, is_empty=True)
            await_progress()
        assert sorted(read(secure, len(acknowledged))) == sorted(acknowledged)
        cluster.verify()

        address = f"127.0.0.1:{free_ports(1)[0]}"
        check_refused(cluster, "--join", cluster.peers.split(",")[0], "--peer-address", address,
                      "--data-dir", f"{folder}/joining")
        cluster.await_healthy()
    print(f"{len(acknowledged)} records were acknowledged during the upgrade, and read once")


if __name__ == "__main__":
    main(*map(os.path.abspath, sys.argv[1:]))
