"""Nodes of an earlier release are upgraded one by one, and then grow and lose their first node.

    upgraded.py THALWEG EARLIER FOLDER NODES

NODES is 1 or 3. librdkafka writes and reads transactions throughout. In the end the cluster has the
nodes 2 to 4, and every committed record is there once. After the upgrade it is also the target of a
mirror.
"""

import signal
import sys

from mirror_target import move_to
from resizing import ResizedCluster, Topic

WRITER = [sys.executable, "tests/clients/transaction_writer.py"]
READER = [sys.executable, "tests/clients/reader.py"]


def upgrade(cluster, thalweg, topic):
    # From here on, this is the program of the operator and of each node that starts.
    cluster.thalweg = thalweg
    if cluster.nodes == [1]:
        cluster.open_peer_port(1)
    for node in cluster.nodes:
        cluster.restart(node, signal.SIGTERM)
        cluster.await_check()
        topic.await_progress()


def grow(cluster, topic):
    cluster.join(*range(len(cluster.nodes) + 1, 5))
    cluster.operate("topic", "replicate", topic.name, "--replicas", "3")
    cluster.reassign([topic.name], [[4, 2, 3], [1, 4, 2]])
    cluster.await_check()
    topic.await_progress()


def main(thalweg, earlier, folder, count):
    # The earlier program is not optimised, so the upgraded nodes would demote it as slow.
    options = ("--shards", "2", "--override", "auto.demote.enable=false")
    with ResizedCluster(earlier, folder, int(count), options) as cluster:
        cluster.await_started()
        with Topic("numbers", WRITER, READER, cluster) as topic:
            topic.await_progress()

            upgrade(cluster, thalweg, topic)
            move_to(thalweg, folder, cluster.members())
            grow(cluster, topic)
            with cluster.removal(1):
                pass

            cluster.await_check()
            print(f"upgraded with {count} nodes, now {cluster.nodes};",
                  topic.finish(cluster.members()))
            cluster.operate("cluster", "verify")


if __name__ == "__main__":
    main(*sys.argv[1:])
