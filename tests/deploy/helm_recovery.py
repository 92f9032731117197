"""Runs the manual's recovery procedures: helm_recovery.py PROGRAMS THALWEG FOLDER, as root.

A snapshot is a copy of the volume's folder.
"""

import json
import sys

import machines
import volumes
from harness import wait_for
from helm_release import RECORDS, SMALL, Release
from stateful_set import start_kubernetes


def claims(release: Release) -> list[str]:
    names = (f"data-{release.name}-{ordinal}" for ordinal in release.ordinals())
    return [release.api.get(f"persistentvolumeclaims/{it}")["metadata"]["uid"] for it in names]


def check_replicas(release: Release) -> None:
    release.wait_until_ready()
    release.thalweg("cluster status --wait 50s")
    release.check_records()
    release.thalweg("cluster verify")


def replace_volume(release: Release) -> None:
    before = claims(release)
    release.follow("Replace a lost volume")
    check_replicas(release)
    assert [old == new for old, new in zip(before, claims(release))] == [True, False, True]
    print("a lost volume was replaced")


def is_in_maintenance(release: Release, ordinal: int) -> bool:
    return "starts no broker" in release.pod(ordinal).log()


def stop_brokers(release: Release) -> None:
    release.follow("Stop the brokers")
    wait_for("maintenance", lambda: all(is_in_maintenance(release, it) for it in (1, 2, 3)))
    release.wait_for_states("not ready", "not ready", "not ready")


def restore_snapshots(release: Release) -> None:
    before = claims(release)
    stop_brokers(release)
    assert claims(release) == before
    release.thalweg("inspect /data --verify")
    items = [volumes.take_snapshot(release.api, f"data-{release.name}-{ordinal}")
             for ordinal in release.ordinals()]
    (release.api.folder / "claims.yaml").write_text(
        json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    release.upgrade("--set maintenance.enabled=false")
    release.thalweg("produce kept", "500\n")
    release.thalweg("topic create later")
    print("pods in maintenance keep their volumes, and start their brokers afterwards")

    stop_brokers(release)
    release.follow("Restore from snapshots")
    check_replicas(release)
    assert "later" not in release.thalweg("topic list")
    print("the cluster was restored from snapshots")


def lose_majority(release: Release) -> None:
    """Nodes 1 and 2 return with empty volumes, and node 3 waits for their data."""
    lost = [release.pod(1), release.pod(2)]
    for pod in lost:
        pod.fail_machine()
    for pod in lost:
        release.api.must(f"kubectl delete pvc data-{pod.name} --wait=false")
        release.api.must(f"kubectl delete pod {pod.name} --force")
    release.wait_for_states("not ready", "not ready", "not ready")

    stop_brokers(release)
    release.follow("Recover from the loss of most volumes")
    check_replicas(release)
    # The node has joined, and now starts with the flags that it had before the loss.
    release.replace_pod(1)
    check_replicas(release)


def maintain_one_node(release: Release) -> None:
    release.api.must(release.upgrade_command(
        "--set maintenance.enabled=true --set maintenance.nodes={2}"))
    others = [release.container(1), release.container(3)]
    release.api.must(f"kubectl delete pod {release.name}-2")
    wait_for("maintenance", lambda: is_in_maintenance(release, 2))
    release.thalweg("inspect /data --verify", node=2)
    release.check_records()
    release.upgrade("--set maintenance.enabled=false --set-json maintenance.nodes=[]")
    assert [release.container(1), release.container(3)] == others
    print("one node was in maintenance while the others served")


def main(programs: str, thalweg: str, folder: str) -> None:
    kubelet = start_kubernetes(programs, thalweg, folder)
    release = Release(kubelet, "thalweg")
    release.install(SMALL)
    release.thalweg("topic create kept --partitions 3")
    release.thalweg("produce kept", RECORDS)
    replace_volume(release)
    maintain_one_node(release)
    restore_snapshots(release)
    lose_majority(release)
    release.uninstall()
    print("the cluster was recovered from one volume")

    # Without joinNode, nodes 1 and 2 of this cluster would try to join each other.
    release = Release(kubelet, "grown")
    release.install(SMALL | {"nodes": 1})
    release.scale("--set nodes=3")
    release.thalweg("cluster status --wait 50s")
    release.thalweg("topic create kept --partitions 3 --replication-factor 3")
    release.thalweg("produce kept", RECORDS)
    lose_majority(release)
    print("a cluster that had grown from one node was recovered from its last node")


if __name__ == "__main__":
    machines.alone()
    main(*sys.argv[1:])
