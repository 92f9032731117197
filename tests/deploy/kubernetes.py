"""Tests tuning/kubernetes.yaml: kubernetes.py PROGRAMS THALWEG FOLDER, from the top, as root.

kubectl applies it to a real API server, and real brokers run the pods. PROGRAMS is the folder with
kubectl and the servers. Scheduling, the disruption budget and the network policy are only checked
against the pods.
"""

import re
import secrets
import signal
import sys
from pathlib import Path

import machines
from api_server import CHART
from harness import wait_for
from kubelet import DOMAIN
from stateful_set import StatefulSet, start_kubernetes, update_while_machines_fail
from workload import Workload

MANIFEST = Path("tuning/kubernetes.yaml")
THROTTLE = "leader.replication.throttled.rate"


def apply(cluster: StatefulSet) -> None:
    """Runs the commands of the file's header."""
    command = re.search(r"kubectl create secret .*", MANIFEST.read_text())
    assert command
    cluster.api.must(command[0], secrets.token_hex(32) + "\n")
    cluster.api.must(f"kubectl apply --validate=strict -f {MANIFEST}")
    cluster.wait_until_ready()
    assert cluster.container(1).driver() == "threads"
    print("the cluster has formed")


def check_objects(cluster: StatefulSet) -> None:
    objects = cluster.api.objects("services,configmaps,networkpolicies,poddisruptionbudgets")
    pod, selector = cluster.pod(1), cluster.spec()["selector"]
    assert pod.spec["image"] == "thalweg", "not the image that the manual builds"
    script = objects["ConfigMap/thalweg-config"]["data"]["health.sh"]
    assert script == Path(CHART, "files/health.sh").read_text(), "the chart has another script"
    service = objects["Service/thalweg"]["spec"]
    assert {it["name"]: it["port"] for it in service["ports"]} == pod.ports
    budget = objects["PodDisruptionBudget/thalweg"]["spec"]
    assert budget == {"maxUnavailable": 1, "selector": selector}
    apart = pod.object["spec"]["affinity"]["podAntiAffinity"]
    [rule] = apart["requiredDuringSchedulingIgnoredDuringExecution"]
    assert rule == {"topologyKey": "kubernetes.io/hostname", "labelSelector": selector}
    policy = objects["NetworkPolicy/thalweg"]["spec"]
    assert policy["podSelector"] == selector
    nodes, clients = ((it["from"], [port["port"] for port in it["ports"]])
                      for it in policy["ingress"])
    # The startup probe and the hook connect to the client port of the other nodes.
    assert nodes == ([{"podSelector": selector}], [pod.ports["clients"], pod.ports["peers"]])
    assert clients[0] and clients[1] == [pod.ports["clients"]]


def restart_with_slow_catch_up(cluster: StatefulSet, workload: Workload) -> None:
    """Shows that /readyz alone would call a pod ready while its replicas are out of sync."""
    pod = cluster.pod(3)
    cluster.thalweg("topic create backlog --config leader.replication.throttled.replicas=*")
    cluster.thalweg(f"config set {THROTTLE}=1 --all-brokers")
    cluster.container(3).signal(signal.SIGSTOP)
    wait_for("a frozen pod is not live", lambda: not pod.passes("livenessProbe", 0.5))
    pod.fail_machine()
    cluster.thalweg("produce backlog", ("x" * 10_000 + "\n") * 1000)
    assert cluster.pod(1).is_ready and cluster.pod(2).is_ready, "one pod makes others unready"
    pod.repair_machine()
    wait_for("/readyz passes", lambda: pod.is_running() and pod.passes("readinessProbe"))
    workload.wait_for_writes()
    assert not pod.is_ready and not pod.passes("startupProbe"), "ready while it catches up"
    assert "lack a replica" in cluster.thalweg("cluster status")
    cluster.thalweg(f"config unset {THROTTLE} --all-brokers")
    cluster.wait_until_ready()
    print("a pod is not ready until it has caught up")


def stop_all_and_lose_majority(cluster: StatefulSet) -> None:
    containers = [cluster.container(it) for it in cluster.ordinals()]
    cluster.api.must("kubectl scale statefulset thalweg --replicas 0")
    wait_for("all pods end", lambda: not cluster.kubelet.pods, describe=cluster.states)
    assert [it.process.returncode for it in containers] == [0, 0, 0]
    cluster.api.must("kubectl scale statefulset thalweg --replicas 3")
    cluster.wait_until_ready()
    print("pods that are deleted together do not wait for each other")

    for ordinal in 2, 3:
        cluster.pod(ordinal).fail_machine()
    last = cluster.pod(1)
    wait_for("the last pod is not ready", lambda: not last.is_ready)
    assert not last.passes("startupProbe"), "a pod without a majority would become ready"
    assert last.passes("livenessProbe"), "a pod without a majority would be killed"


def main(programs: str, thalweg: str, folder: str) -> None:
    cluster = StatefulSet(start_kubernetes(programs, thalweg, folder), "thalweg")
    apply(cluster)
    check_objects(cluster)
    workload = Workload(",".join(f"thalweg-{it}.thalweg.{DOMAIN}:9092" for it in (1, 2, 3)))
    assert workload.addresses() == workload.config["bootstrap.servers"].split(",")
    restart_with_slow_catch_up(cluster, workload)

    def update(number: int) -> None:
        changed = MANIFEST.read_text().replace("image: thalweg\n", f"image: thalweg:{number}\n")
        cluster.api.must("kubectl apply -f -", changed)

    update_while_machines_fail(cluster, workload, update)
    workload.finish()
    stop_all_and_lose_majority(cluster)


if __name__ == "__main__":
    machines.alone()
    main(*sys.argv[1:])
