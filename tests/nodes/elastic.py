"""One node grows to three and to six, and shrinks to three others, with kills during each step.

    elastic.py THALWEG FOLDER (--client NAME WRITER READER)...

WRITER and READER are commands that take the arguments of transaction_writer.py and reader.py in
tests/clients. All clients are given only the address of node 1, and none is restarted. The nodes
have different numbers of shards, and the first and the last get more.
"""

import argparse
import contextlib
import shlex
import signal
import time

from resizing import ResizedCluster, Topic

SHARDS = {1: 1, 2: 2, 3: 1, 4: 3, 5: 3, 6: 1}
ENLARGED_CORES = 3


class UnequalCluster(ResizedCluster):
    mode = ("--dev",)
    enlarged = ()

    def node_options(self, node):
        size = (["--cores", str(ENLARGED_CORES)] if node in self.enlarged
                else ["--cores", "8", "--shards", str(SHARDS[node])])
        return [*super().node_options(node), *size]

    def enlarge(self, node):
        """Restarts a node with more cores, and kills it between two moves to its new shards."""
        def has_logged(text):
            return lambda: any(text in line for line in self.log(node))
        self.enlarged += (node,)
        self.restart(node, signal.SIGTERM)
        self.until("a replica has changed its shard", has_logged("moved from shard 0"))
        self.restart(node, signal.SIGKILL)
        self.until("all shards are used", has_logged("replicas are spread over all shards"))


def enlarge_the_single_node(cluster, _):
    cluster.enlarge(1)


def grow_to_three(cluster, topics):
    cluster.open_peer_port(1)
    cluster.restart(1, signal.SIGTERM)
    cluster.await_check()
    cluster.throttle()
    cluster.join(2, 3)
    for topic in topics:
        cluster.operate("topic", "replicate", topic, "--replicas", "3")
    # This node has the only complete copy of everything.
    cluster.kill_during_move(1)


def grow_to_six(cluster, topics):
    cluster.throttle()
    cluster.join(4, 5, 6)
    # All, two and one of a partition's replicas are replaced.
    cluster.reassign(topics, [[4, 5, 6], [5, 6, 2], [1, 3, 5]])
    cluster.kill_during_move(5)


def shrink_to_three(cluster, _):
    cluster.throttle()
    with cluster.removal(2):
        cluster.kill_during_move(2)
    cluster.await_check()
    cluster.throttle()
    with cluster.removal(3):
        cluster.kill_during_move(cluster.status()["metadata_leader"] // 1000)
    with cluster.removal(1):
        pass


def enlarge_a_new_node(cluster, _):
    """Also makes the clients find new leaders without their bootstrap server."""
    cluster.enlarge(6)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("thalweg")
    parser.add_argument("folder")
    parser.add_argument("--client", nargs=3, action="append", required=True)
    options = parser.parse_args()
    cluster = UnequalCluster(options.thalweg, options.folder, 1, ())
    with cluster, contextlib.ExitStack() as stack:
        cluster.await_check()
        topics = [stack.enter_context(Topic(name, *map(shlex.split, commands), cluster))
                  for name, *commands in options.client]
        for topic in topics:
            topic.await_progress()

        for step in (enlarge_the_single_node, grow_to_three, grow_to_six, shrink_to_three,
                     enlarge_a_new_node):
            began = time.monotonic()
            step(cluster, [topic.name for topic in topics])
            status = cluster.await_check()
            assert all(node["replicas"] for node in status["nodes"]), status
            for topic in topics:
                topic.await_progress()
            cluster.operate("cluster", "verify")
            print(f"{step.__name__}: nodes {cluster.nodes} are healthy and equal after "
                  f"{time.monotonic() - began:.0f} s", flush=True)

        for topic in topics:
            print(topic.finish(cluster.members()))
        cluster.assert_alive()


if __name__ == "__main__":
    main()
