"""Replays the manifests: kubernetes.py FILE THALWEG FOLDER, from the top of the tree, as root.

Probes are repeated without their periods, so a pod is ready at the earliest possible moment.
Scheduling, the disruption budget and the network policy are only checked against the pods.
"""

import http.client
import os
import re
import secrets
import signal
import sys
from pathlib import Path

import machines
import plain_yaml
from containers import USER, Container, Engine, Spec, check_keys
from harness import wait_for
from workload import PARTITIONS, REPLICAS, Workload

NAMESPACE = "streams"
POD_KEYS = """terminationGracePeriodSeconds automountServiceAccountToken enableServiceLinks affinity
    securityContext containers volumes"""
CONTAINER_KEYS = """name image imagePullPolicy env command args ports startupProbe readinessProbe
    livenessProbe resources securityContext volumeMounts"""
THROTTLE = "leader.replication.throttled.rate"


def expand(text, variables):
    return re.sub(r"\$\((\w+)\)", lambda name: variables[name[1]], text)


class StatefulSet:
    def __init__(self, file, engine):
        self.engine, self.text = engine, file.read_text()
        self.objects = {it["kind"]: it for it in plain_yaml.load(self.text)}
        self.name = self.objects["StatefulSet"]["metadata"]["name"]
        self.spec = self.objects["StatefulSet"]["spec"]
        self.pod = self.spec["template"]["spec"]
        [self.container] = self.pod["containers"]
        self.ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        self.domain = f"{self.spec['serviceName']}.{NAMESPACE}.svc.cluster.local"
        start = self.spec["ordinals"]["start"]
        self.ordinals = list(range(start, start + self.spec["replicas"]))
        self.pods = {}
        #: The pods whose startup probe has passed.
        self.started = set()
        self.check_pod()
        self.check_selectors()

    def check_pod(self):
        check_keys(self.pod, POD_KEYS)
        check_keys(self.container, CONTAINER_KEYS)
        assert self.container["image"] == "thalweg", "not the image that the manual builds"
        context = self.pod["securityContext"]
        assert context["runAsUser"] == context["runAsGroup"] == USER
        # `main` starts pods before the first is ready, and `publish` names all of them.
        assert self.spec["podManagementPolicy"] == "Parallel"
        service = self.objects["Service"]
        assert service["metadata"]["name"] == self.spec["serviceName"]
        assert service["spec"]["clusterIP"] == "None"
        assert service["spec"]["publishNotReadyAddresses"]
        assert all(self.ports[it["name"]] == it["port"] for it in service["spec"]["ports"])

    def check_selectors(self):
        labels = self.spec["template"]["metadata"]["labels"]
        selector = {"matchLabels": labels}
        assert self.objects["Service"]["spec"]["selector"] == labels
        assert self.spec["selector"] == selector
        budget = self.objects["PodDisruptionBudget"]["spec"]
        assert budget == {"maxUnavailable": 1, "selector": selector}
        apart = self.pod["affinity"]["podAntiAffinity"]
        [rule] = apart["requiredDuringSchedulingIgnoredDuringExecution"]
        assert rule == {"topologyKey": "kubernetes.io/hostname", "labelSelector": selector}
        policy = self.objects["NetworkPolicy"]["spec"]
        assert policy["podSelector"] == selector
        nodes, clients = policy["ingress"]
        client_port, peer_port = ({"port": self.ports[name]} for name in ("clients", "peers"))
        # The startup probe connects to the client port of the other nodes.
        assert nodes == {"from": [{"podSelector": selector}], "ports": [client_port, peer_port]}
        assert clients["from"] and clients["ports"] == [client_port]

    def environment(self, ordinal):
        fields = {"metadata.name": f"{self.name}-{ordinal}", "metadata.namespace": NAMESPACE,
                  "metadata.labels['apps.kubernetes.io/pod-index']": str(ordinal)}
        variables = {}
        for it in self.container["env"]:
            variables[it["name"]] = (expand(it["value"], variables) if "value" in it
                                     else fields[it["valueFrom"]["fieldRef"]["fieldPath"]])
        return variables

    def volume(self, name, ordinal):
        """Returns a volume's folder. As with `fsGroup`, root owns it and the group has access."""
        group = self.pod["securityContext"]["fsGroup"]
        is_claim = any(it["metadata"]["name"] == name for it in self.spec["volumeClaimTemplates"])
        folder = self.engine.folder / (f"volume-{name}-{ordinal}" if is_claim else f"volume-{name}")
        if folder.exists():
            return folder
        folder.mkdir()
        os.chown(folder, 0, group)
        folder.chmod(0o2775)
        if is_claim:
            (folder / "lost+found").mkdir(0o700)
            return folder
        [secret] = [it["secret"] for it in self.pod["volumes"] if it["name"] == name]
        # The command in the file's header.
        key = re.search(rf"secret generic {secret['secretName']} --from-file=(\w+)=", self.text)[1]
        (folder / key).write_text(secrets.token_hex(32) + "\n")
        (folder / key).chmod(secret["defaultMode"])
        return folder

    def create(self, ordinal):
        """Starts a pod under a new address, which DNS lacks until `publish`."""
        name, variables = f"{self.name}-{ordinal}", self.environment(ordinal)
        command = self.container["command"] + self.container["args"]
        mounts = {it["mountPath"]: (self.volume(it["name"], ordinal), it.get("readOnly", False))
                  for it in self.container["volumeMounts"]}
        self.started.discard(ordinal)
        self.pods[ordinal] = Container(self.engine, Spec(
            names=[name, f"{name}.{self.domain}"], environment=variables, mounts=mounts,
            command=[expand(word, variables) for word in command],
            is_read_only=self.container["securityContext"]["readOnlyRootFilesystem"],
            has_io_uring=self.pod["securityContext"]["seccompProfile"]["type"] != "RuntimeDefault"))
        wait_for(f"{name} is live", lambda: self.passes("livenessProbe", ordinal))

    def delete(self, ordinal):
        self.pods.pop(ordinal).stop(self.pod["terminationGracePeriodSeconds"])

    def publish(self):
        """Updates DNS. This process is a client in the pods' namespace."""
        records = [(name, pod.address) for pod in self.pods.values()
                   for name in (f"{pod.name}.{self.domain}", self.spec["serviceName"])]
        self.engine.publish(records, to_host=True)

    def passes(self, kind, ordinal, seconds=None):
        probe, pod = self.container[kind], self.pods[ordinal]
        seconds = seconds or probe.get("timeoutSeconds", 1)
        pod.check_running()
        if "exec" in probe:
            return pod.execute(probe["exec"]["command"], seconds).returncode == 0
        request = probe["httpGet"]
        connection = http.client.HTTPConnection(pod.address, self.ports[request["port"]], seconds)
        try:
            connection.request("GET", request["path"])
            return 200 <= connection.getresponse().status < 400
        except OSError:
            return False
        finally:
            connection.close()

    def is_ready(self, ordinal):
        if ordinal not in self.started and self.passes("startupProbe", ordinal):
            self.started.add(ordinal)
        return ordinal in self.started and self.passes("readinessProbe", ordinal)

    def wait_until_ready(self, *ordinals):
        wait_for(f"the pods {ordinals} are ready", lambda: all(map(self.is_ready, ordinals)))


def form(cluster):
    first, *others = cluster.ordinals
    cluster.create(first)
    cluster.publish()
    assert cluster.pods[first].driver() == "threads"
    for probe in "startupProbe", "readinessProbe":
        assert not cluster.passes(probe, first), f"{probe} passes without the other nodes"
    for ordinal in others:
        cluster.create(ordinal)
    cluster.publish()
    cluster.wait_until_ready(*cluster.ordinals)
    print("the cluster has formed")


def restart_with_slow_catch_up(cluster, workload, ordinal):
    """Shows that /readyz alone would let an update go on while replicas are out of sync."""
    other = next(pod for number, pod in cluster.pods.items() if number != ordinal)
    other.thalweg("topic create backlog --config leader.replication.throttled.replicas=*")
    other.thalweg(f"config set {THROTTLE}=1 --all-brokers")
    cluster.delete(ordinal)
    other.thalweg("produce backlog", text=("x" * 10_000 + "\n") * 1000)
    assert all(map(cluster.is_ready, cluster.pods)), "one stopped pod makes others unready"
    cluster.create(ordinal)
    cluster.publish()
    wait_for("/readyz passes", lambda: cluster.passes("readinessProbe", ordinal))
    workload.wait_for_writes()
    assert not cluster.is_ready(ordinal), "ready while it catches up"
    assert "lack a replica" in other.thalweg("cluster status")
    other.thalweg(f"config unset {THROTTLE} --all-brokers")
    cluster.wait_until_ready(ordinal)
    print("a pod is not ready until it has caught up")


def restart(cluster, ordinal):
    cluster.delete(ordinal)
    # With the old address still in DNS.
    cluster.create(ordinal)
    cluster.publish()
    cluster.wait_until_ready(ordinal)


def lose_machine(cluster, workload, ordinal):
    cluster.pods[ordinal].signal(signal.SIGSTOP)
    wait_for("a frozen pod is not live", lambda: not cluster.passes("livenessProbe", ordinal, 0.5))
    cluster.pods.pop(ordinal).lose()
    workload.wait_for_writes()
    cluster.create(ordinal)
    cluster.publish()
    cluster.wait_until_ready(ordinal)
    print("a lost pod has rejoined under a new address")


def lose_majority(cluster):
    last, *others = cluster.ordinals
    for ordinal in others:
        cluster.delete(ordinal)
    wait_for("the last pod is not ready", lambda: not cluster.is_ready(last))
    assert cluster.passes("livenessProbe", last), "a pod without a majority would be killed"


def main(file, thalweg, folder):
    cluster = StatefulSet(Path(file), Engine(thalweg, folder))
    form(cluster)
    port = cluster.ports["clients"]
    workload = Workload(f"{cluster.spec['serviceName']}:{port}")
    names = [f"{pod.name}.{cluster.domain}:{port}" for pod in cluster.pods.values()]
    assert workload.addresses() == names, workload.addresses()

    # A rolling update goes from the highest ordinal down, and waits only for readiness.
    highest, *others = reversed(cluster.ordinals)
    restart_with_slow_catch_up(cluster, workload, highest)
    for ordinal in others:
        restart(cluster, ordinal)
    assert wait_for("metadata", workload.isrs) == [REPLICAS] * PARTITIONS
    print("all pods were replaced")
    workload.wait_for_writes()
    lose_machine(cluster, workload, highest)
    workload.wait_for_writes()
    workload.finish()
    lose_majority(cluster)


if __name__ == "__main__":
    machines.alone()
    main(*sys.argv[1:])
