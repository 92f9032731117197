"""Observes the pods of a StatefulSet, and has the updates that chart and manifest must survive."""

from collections.abc import Callable
from pathlib import Path

from api_server import ApiServer, Object
from containers import Container, Engine
from harness import wait_for
from kubelet import DOMAIN, POLL_S, Kubelet, Pod
from workload import Workload

#: The workload takes longer for this many records than a hook that does not wait takes to return.
RECORDS_WHILE_HELD = 1000


def start_kubernetes(programs: str, thalweg: str, folder: str) -> Kubelet:
    engine = Engine(thalweg, folder)
    return Kubelet(ApiServer(Path(programs), engine.folder), engine)


class StatefulSet:
    def __init__(self, kubelet: Kubelet, name: str) -> None:
        self.kubelet, self.api, self.name = kubelet, kubelet.api, name
        self.bootstrap = f"{name}.{DOMAIN}:9092"

    def spec(self) -> Object:
        spec: Object = self.api.get(f"statefulsets/{self.name}")["spec"]
        return spec

    def ordinals(self) -> range:
        return range(1, self.spec()["replicas"] + 1)

    def pod(self, ordinal: int) -> Pod:
        return wait_for(f"pod {ordinal}", lambda: self.kubelet.pods.get(f"{self.name}-{ordinal}"))

    def container(self, ordinal: int) -> Container:
        """Waits until the pod has a running container."""
        def running() -> Container | None:
            pod = self.pod(ordinal)
            return pod.container if pod.is_running() else None

        return wait_for(f"pod {ordinal} runs", running)

    def thalweg(self, arguments: str, text: str = "", node: int = 1) -> str:
        """Runs a command as `kubectl exec NAME-1 -- thalweg` does."""
        return str(self.container(node).thalweg(arguments, text))

    def states(self) -> dict[str, str]:
        """Describes each pod as the API server has it."""
        observed = self.api.get(f"statefulsets/{self.name}")
        if observed["status"].get("observedGeneration") != observed["metadata"]["generation"]:
            return {}
        states = {}
        for pod in self.api.get(f"pods?labelSelector={self.selector()}")["items"]:
            metadata, conditions = pod["metadata"], pod["status"].get("conditions", [])
            if "deletionTimestamp" in metadata:
                state = "terminating"
            elif metadata["labels"]["controller-revision-hash"] != (
                    observed["status"]["updateRevision"]):
                state = "outdated"
            elif any((it["type"], it["status"]) == ("Ready", "True") for it in conditions):
                state = "ready"
            else:
                state = "not ready"
            states[metadata["name"]] = state
        return states

    def selector(self) -> str:
        return ",".join(f"{key}={it}" for key, it in self.spec()["selector"]["matchLabels"].items())

    def wait_for_states(self, *states: str) -> None:
        wanted = {f"{self.name}-{ordinal}": it for ordinal, it in enumerate(states, 1)}
        wait_for(f"the pods are {states}", lambda: self.states() == wanted, poll_s=POLL_S,
                 describe=self.states)

    def wait_until_ready(self) -> None:
        self.wait_for_states(*("ready" for _ in self.ordinals()))

    def replace_pod(self, ordinal: int) -> None:
        self.api.must(f"kubectl delete pod {self.name}-{ordinal}")
        self.wait_until_ready()

    def wait_until_held(self, ordinal: int, state: str = "other-nodes") -> None:
        """Waits until the hook of a deleted pod has decided to keep the broker running."""
        pod = self.pod(ordinal)
        wait_for(f"the hook of pod {ordinal} waits", lambda: f"healthy ({state})" in pod.log(),
                 check=self.container(ordinal).check_running, describe=self.states)


def check_writes_without_node_1(cluster: StatefulSet, workload: Workload) -> None:
    """The other two brokers run on and take records. Then the machine returns."""
    containers = [cluster.container(2), cluster.container(3)]
    wanted = workload.sent + RECORDS_WHILE_HELD
    wait_for("writes without node 1", lambda: workload.acknowledged >= wanted,
             check=lambda: [it.check_running() for it in containers])
    assert all(it.process.poll() is None for it in containers), "a second node has stopped"
    cluster.pod(1).repair_machine()
    cluster.wait_until_ready()


def update_while_machines_fail(cluster: StatefulSet, workload: Workload,
                               update: Callable[[int], object]) -> None:
    """`update` applies a pod template that differs for each argument."""
    cluster.pod(1).fail_machine()
    cluster.pod(1).report(False)
    update(1)
    cluster.wait_until_held(3)
    check_writes_without_node_1(cluster, workload)
    print("an update has waited for a machine that was down")

    # The worst moment: the controller goes on, and the cluster has not fenced node 1 yet.
    def fail_machine_1(_: Pod) -> None:
        cluster.kubelet.on_ready = lambda _: None
        cluster.pod(1).fail_machine()

    cluster.kubelet.on_ready = fail_machine_1
    update(2)
    cluster.wait_until_held(2)
    cluster.wait_for_states("outdated", "terminating", "ready")
    check_writes_without_node_1(cluster, workload)
    print("an update has waited for a machine that failed in the middle of it")
