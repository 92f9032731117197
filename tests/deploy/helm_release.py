"""Does the work of the scheduler and the kubelet for the pods of a Helm release.

Commands, variables, files and probes all come from the objects on the API server.
"""

import base64
import json
import os
from pathlib import Path

from api_server import CHART, ApiServer, Object
from containers import NETWORK, USER, Engine, check_keys
from harness import wait_for
from kubernetes import CONTAINER_KEYS, POD_KEYS, StatefulSet, expand

KINDS = "statefulsets,pods,persistentvolumeclaims,configmaps,secrets,services"
MACHINE_ADDRESS = f"{NETWORK}.254"
#: The API server adds the first keys, and the last one is checked by helm.py.
MORE_POD_KEYS = " dnsPolicy restartPolicy schedulerName topologySpreadConstraints"
MORE_CONTAINER_KEYS = " terminationMessagePath terminationMessagePolicy"


class Release(StatefulSet):
    def __init__(self, api: ApiServer, engine: Engine, name: str) -> None:
        self.api, self.engine, self.name = api, engine, name
        self.domain = f"{name}.default.svc.cluster.local"
        self.pods, self.started = {}, set()

    def install(self, values: Object) -> None:
        self.api.must(f"helm install {self.name} {CHART} --values -", values)
        self.reconcile()

    def upgrade_command(self, flags: str) -> str:
        return f"helm upgrade {self.name} {CHART} --reuse-values {flags}"

    def scale(self, flags: str) -> None:
        """Upgrades the release, and checks that no pod has to restart and no secret changes."""
        def unchanged() -> list[Object]:
            return [self.spec["template"], self.objects[f"Secret/{self.name}-peers"]["data"]]

        before = unchanged()
        self.api.must(self.upgrade_command(flags))
        self.reconcile()
        assert unchanged() == before

    def uninstall(self) -> None:
        self.api.must(f"helm uninstall {self.name}")
        # There is no kubelet that would finish the deletion of the pods.
        self.api.must(f"kubectl delete pods --force -l app.kubernetes.io/instance={self.name}")
        for ordinal in list(self.pods):
            self.delete(ordinal)

    def read(self) -> bool:
        """Reads the objects, and returns whether the controller has caught up with them."""
        self.objects = self.api.objects(KINDS)
        self.spec = self.objects[f"StatefulSet/{self.name}"]["spec"]
        self.ordinals = list(range(1, self.spec["replicas"] + 1))
        wanted = {f"Pod/{self.name}-{ordinal}" for ordinal in self.ordinals}
        return wanted == {key for key, it in self.objects.items()
                          if key.startswith(f"Pod/{self.name}-")
                          and "deletionTimestamp" not in it["metadata"]}

    def pod_object(self, ordinal: int) -> Object:
        pod: Object = self.objects[f"Pod/{self.name}-{ordinal}"]
        return pod

    def reconcile(self) -> None:
        """Starts the pods that do not run yet, and waits until they are ready."""
        wait_for("the restricted policy admits the pods", self.read, poll_s=0.5)
        self.pod = self.spec["template"]["spec"]
        [self.container] = self.pod["containers"]
        self.ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        check_keys(self.pod, POD_KEYS + MORE_POD_KEYS)
        check_keys(self.container, CONTAINER_KEYS + MORE_CONTAINER_KEYS)
        for key, it in self.objects.items():
            if key.startswith("Pod/") and "deletionTimestamp" in it["metadata"]:
                self.api.must(f"kubectl delete {key} --force")
        new = [ordinal for ordinal in self.ordinals if ordinal not in self.pods]
        for ordinal in new:
            if "nodeName" not in self.pod_object(ordinal)["spec"]:
                self.schedule(ordinal)
        self.read()
        for ordinal in new:
            self.create(ordinal)
            self.publish()
        wait_for(f"the pods {new} are ready", lambda: all(map(self.is_ready, new)), poll_s=0.5)
        for ordinal in new:
            self.report_readiness(ordinal, True)

    def schedule(self, ordinal: int) -> None:
        """Binds a pod through its subresource, where the API server copies the machine's zone."""
        name = f"{self.name}-{ordinal}"
        self.api.must(f"kubectl create --raw /api/v1/namespaces/default/pods/{name}/binding -f -",
                      {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name},
                       "target": {"kind": "Node", "name": f"machine-{ordinal}"}})

    def report_readiness(self, ordinal: int, is_ready: bool) -> None:
        status = {"status": {"conditions": [{"type": "Ready", "status": str(is_ready)}]}}
        file = self.engine.folder / "status.json"
        file.write_text(json.dumps(status))
        self.api.must(f"kubectl patch pod {self.name}-{ordinal} --subresource status "
                      f"--patch-file {file}")

    def environment(self, ordinal: int) -> dict[str, str]:
        metadata = self.pod_object(ordinal)["metadata"]
        fields = {"metadata.name": metadata["name"], "status.hostIP": MACHINE_ADDRESS}
        # The downward API gives an empty value for a missing label.
        fields["metadata.labels['topology.kubernetes.io/zone']"] = ""
        fields |= {f"metadata.labels['{key}']": it for key, it in metadata["labels"].items()}
        variables: dict[str, str] = {}
        for it in self.container["env"]:
            if "value" in it:
                value = expand(it["value"], variables)
            elif reference := it["valueFrom"].get("configMapKeyRef"):
                value = self.objects[f"ConfigMap/{reference['name']}"]["data"][reference["key"]]
            else:
                value = fields[it["valueFrom"]["fieldRef"]["fieldPath"]]
            variables[it["name"]] = value
        return variables

    def volume(self, name: str, ordinal: int) -> Path:
        """Returns a volume's folder. A claim that was deleted and created again gets a new one."""
        [volume] = [it for it in self.pod_object(ordinal)["spec"]["volumes"] if it["name"] == name]
        files: dict[str, bytes] = {}
        if claim := volume.get("persistentVolumeClaim"):
            source = self.objects[f"PersistentVolumeClaim/{claim['claimName']}"]
        elif mounted := volume.get("secret"):
            source = self.objects[f"Secret/{mounted['secretName']}"]
            files = {it["path"]: base64.b64decode(source["data"][it["key"]])
                     for it in mounted["items"]}
        else:
            mounted = volume["configMap"]
            source = self.objects[f"ConfigMap/{mounted['name']}"]
            files = {path: text.encode() for path, text in source["data"].items()}
        folder: Path = self.engine.folder / f"volume-{source['metadata']['uid']}"
        if not folder.exists():
            folder.mkdir()
            os.chown(folder, 0, USER)
            folder.chmod(0o2775)
            if claim:
                (folder / "lost+found").mkdir(0o700)
        for path, content in files.items():
            (folder / path).write_bytes(content)
            (folder / path).chmod(mounted["defaultMode"])
        return folder

    def selected(self, service: Object) -> list[int]:
        """Returns the running pods that a Service selects."""
        selector = service["spec"]["selector"].items()
        return [ordinal for ordinal in self.pods
                if selector <= self.pod_object(ordinal)["metadata"]["labels"].items()]

    def publish(self) -> None:
        """Updates DNS. A Service's annotation `host` names its pod, as a load balancer would."""
        headless = self.objects[f"Service/{self.name}"]
        assert headless["spec"]["publishNotReadyAddresses"]
        records = [(f"{self.name}-{ordinal}.{self.domain}", self.pods[ordinal].address)
                   for ordinal in self.selected(headless)]
        for key, it in self.objects.items():
            if key.startswith("Service/") and "host" in it["metadata"].get("annotations", {}):
                host, [port] = it["metadata"]["annotations"]["host"], it["spec"]["ports"]
                assert port["port"] == self.ports[port["targetPort"]], "no port is translated here"
                records += [(host, self.pods[ordinal].address) for ordinal in self.selected(it)]
        self.engine.publish(records, to_host=True)

    def thalweg(self, arguments: str, text: str = "") -> str:
        """Runs a command as `kubectl exec NAME-1 -- thalweg` does."""
        return str(self.pods[1].thalweg(arguments, text))

    def remove_node(self, ordinal: int) -> None:
        self.thalweg(f"cluster remove-node {ordinal}")
        # The chart's check of a scale-down relies on this.
        pod = self.pods.pop(ordinal)
        wait_for("the removed node exits", lambda: pod.process.poll() is not None)
        pod.disconnect()
        self.report_readiness(ordinal, False)

    def replace_pod(self, ordinal: int, loses_volume: bool = False) -> None:
        self.delete(ordinal)
        if loses_volume:
            data = self.volume("data", ordinal)
            data.rename(data.with_suffix(".lost"))
        self.api.must(f"kubectl delete pod {self.name}-{ordinal} --force")
        self.reconcile()
