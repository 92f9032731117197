"""The load generator on three nodes: it replicates by default, reports that, and follows leaders.

    loadgen.py THALWEG LOADGEN FOLDER
"""

import json
import subprocess
import sys

from harness import TIMEOUT_S, Cluster

TOPIC = "measured"
GUARANTEES = {"replicas": 3, "min_in_sync_replicas": 2, "acks": -1, "durability": "flushed"}
IN_WORDS = ["3 replicas", "acks=all", "min.insync.replicas=2", "flushed before acknowledged"]


def output_of(*command):
    return subprocess.run(
        command, stdout=subprocess.PIPE, text=True, check=True, timeout=TIMEOUT_S).stdout


def check_run(cluster, loadgen, node, *options):
    """Runs with the address of one node and without --replicas. Returns the topic's partitions."""
    path = f"{cluster.folder}/report.json"
    text = output_of(loadgen, "run", *options, "--broker", cluster.addresses[node],
                     "--records", "20", "--warm-up", "0", "--topic", TOPIC, "--keep-topic",
                     "--json", path)
    with open(path, encoding="utf-8") as file:
        [report] = json.load(file)["reports"]
    servers = ["--bootstrap-server", cluster.servers]
    [topic] = json.loads(
        output_of(cluster.thalweg, "topic", "describe", TOPIC, "--output", "json", *servers))
    output_of(cluster.thalweg, "topic", "delete", TOPIC, *servers)

    assert {len(it["replicas"]) for it in topic["partitions"]} == {3}, topic
    assert GUARANTEES.items() <= report["guarantees"].items(), report["guarantees"]
    assert all(words in text for words in IN_WORDS), text
    assert report["ledger"]["holds"] and report["ledger"]["read_back"] > 0, report["ledger"]
    return topic["partitions"]


def main(thalweg, loadgen, folder):
    with Cluster(thalweg, folder, 3, ["--shards", "2"]) as cluster:
        cluster.await_healthy()
        check_run(cluster, loadgen, 1, "--workload", "produce", "--batch-bytes", "1k")
        leaders = []
        for node in cluster.nodes:
            [partition] = check_run(cluster, loadgen, node, "--preset", "end-to-end")
            # A broker id is the node's number times 1000, plus the shard.
            leaders.append(partition["leader"] // 1000)
        print(f"latency runs through the nodes {cluster.nodes} had the leaders {leaders}")
        assert leaders != cluster.nodes, "no run was given the address of a follower"


main(*sys.argv[1:])
