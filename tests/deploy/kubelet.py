"""Does the work of the scheduler, the kubelet and DNS for the pods of the namespace `default`.

Commands, variables, files, probes and hooks all come from the objects on the API server, and only
its controllers create and replace pods. Probes are repeated without their periods, so a pod is
ready at the earliest possible moment. A failed liveness probe restarts nothing.
"""

import contextlib
import http.client
import os
import re
import signal
import ssl
import subprocess
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path

import volumes
from api_server import ApiServer, Object, Result
from containers import NETWORK, USER, Container, Engine, Spec, check_keys

MACHINE_ADDRESS = f"{NETWORK}.254"
DOMAIN = "default.svc.cluster.local"
POLL_S = 0.3
RESTART_DELAY_S = 2
#: A real kubelet takes about a minute to update the files of a running pod.
FILES_DELAY_S = 3
#: The keys that are followed here, those that the tests check, and those that Kubernetes adds.
POD_KEYS = """containers volumes securityContext terminationGracePeriodSeconds hostname subdomain
    affinity topologySpreadConstraints serviceAccountName automountServiceAccountToken
    enableServiceLinks dnsPolicy restartPolicy schedulerName nodeName priority preemptionPolicy
    serviceAccount tolerations"""
CONTAINER_KEYS = """name image imagePullPolicy env command args ports lifecycle startupProbe
    readinessProbe livenessProbe resources securityContext volumeMounts terminationMessagePath
    terminationMessagePolicy"""


def connect(host: str, port: int, seconds: float, scheme: str) -> http.client.HTTPConnection:
    """Connects as a probe does, which verifies no certificate."""
    if scheme == "HTTP":
        return http.client.HTTPConnection(host, port, seconds)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return http.client.HTTPSConnection(host, port, timeout=seconds, context=context)


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda name: variables[name[1]], text)


def end_test(failure: threading.ExceptHookArgs) -> None:
    """The exit of this process ends its PID namespace, and so all servers."""
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def start_thread(work: Callable[[], None]) -> threading.Thread:
    threading.excepthook = end_test
    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    return thread


class Kubelet:
    def __init__(self, api: ApiServer, engine: Engine) -> None:
        self.api, self.engine = api, engine
        self.pods: dict[str, Pod] = {}
        self.machine_address = MACHINE_ADDRESS
        #: Called when a pod's probes have passed, before Kubernetes learns of that.
        self.on_ready: Callable[[Pod], None] = lambda _: None
        #: Guards the engine's list of containers.
        self.lock = threading.RLock()
        start_thread(self.run)

    def run(self) -> None:
        while True:
            listed = {it["metadata"]["name"]: it for it in self.api.get("pods")["items"]}
            for name, pod in list(self.pods.items()):
                if name in listed and listed[name]["metadata"]["uid"] == pod.uid:
                    pod.object = listed[name]
                elif pod.has_ended:
                    del self.pods[name]
                else:
                    pod.is_forced = True
            for name in listed.keys() - self.pods.keys():
                self.pods[name] = Pod(self, listed[name])
                start_thread(self.pods[name].run)
            self.publish()
            time.sleep(POLL_S)

    def selected(self, service: Object) -> list[Pod]:
        selector = service["spec"].get("selector", {"none": ""}).items()
        return [pod for _, pod in sorted(self.pods.items())
                if selector <= pod.object["metadata"]["labels"].items()]

    def publish(self) -> None:
        """Updates DNS. A Service's annotation `host` names its pod, as a load balancer would."""
        records = [("kubernetes.default.svc", MACHINE_ADDRESS)]
        for service in self.api.get("services")["items"]:
            name, spec = service["metadata"]["name"], service["spec"]
            for pod in self.selected(service):
                if not pod.container or not (spec.get("publishNotReadyAddresses") or pod.is_ready):
                    continue
                hosts = []
                if spec["clusterIP"] == "None" and pod.object["spec"]["subdomain"] == name:
                    hosts = [f"{pod.name}.{name}.{DOMAIN}", f"{name}.{DOMAIN}", name]
                if host := service["metadata"].get("annotations", {}).get("host"):
                    [port] = spec["ports"]
                    assert port["port"] == pod.ports[port["targetPort"]], "no port is translated"
                    hosts = [host]
                records += [(host, pod.container.address) for host in hosts]
        with self.lock:
            if records != self.engine.records:
                self.engine.publish(records, to_host=True)


class Pod:
    """One pod, from its creation to its deletion. A thread of its own runs it."""

    def __init__(self, kubelet: Kubelet, listed: Object) -> None:
        self.kubelet, self.api, self.object = kubelet, kubelet.api, listed
        self.name: str = listed["metadata"]["name"]
        self.uid: str = listed["metadata"]["uid"]
        [self.spec] = listed["spec"]["containers"]
        check_keys(listed["spec"], POD_KEYS)
        check_keys(self.spec, CONTAINER_KEYS)
        self.ports = {port["name"]: port["containerPort"] for port in self.spec["ports"]}
        #: The newest container, which may have exited.
        self.container: Container | None = None
        self.is_connected = self.has_started = self.is_ready = False
        self.is_machine_down = False
        #: Whether the object is gone although the pod has not ended, as after `delete --force`.
        self.is_forced = False
        self.has_ended = False

    def run(self) -> None:
        self.schedule()
        start_at = files_at = 0.0
        while not self.is_terminating():
            if self.is_machine_down:
                pass
            elif self.is_running():
                if time.monotonic() > files_at:
                    files_at = time.monotonic() + FILES_DELAY_S
                    self.prepare_volumes()
                self.probe()
            elif self.is_connected:
                self.disconnect()
                self.report(False)
                start_at = time.monotonic() + RESTART_DELAY_S
            elif time.monotonic() > start_at:
                self.start()
            time.sleep(POLL_S)
        self.terminate()
        self.has_ended = True

    def schedule(self) -> None:
        """Binds the pod through its subresource, where the API server copies the machine's zone."""
        if not self.is_terminating():
            target = {"kind": "Node", "name": f"machine-{self.name.rsplit('-', 1)[1]}"}
            self.api.request("POST", f"pods/{self.name}/binding",
                             {"metadata": {"name": self.name, "uid": self.uid}, "target": target})

    def is_terminating(self) -> bool:
        return self.is_forced or "deletionTimestamp" in self.object["metadata"]

    def is_running(self) -> bool:
        return self.container is not None and self.container.process.poll() is None

    def prepare_volumes(self) -> dict[str, Path | None]:
        folders: dict[str, Path | None] = {}
        for volume in self.object["spec"]["volumes"]:
            if claim := volume.get("persistentVolumeClaim"):
                folders[volume["name"]] = volumes.claim_folder(self.api, claim["claimName"])
                continue
            folder = self.api.folder / f"files-{self.uid}-{volume['name']}"
            volumes.write_files(self.api, volume, folder)
            folders[volume["name"]] = folder if folder.exists() else None
        return folders

    def environment(self, metadata: Object) -> dict[str, str]:
        fields = {"metadata.name": self.name, "metadata.namespace": metadata["namespace"],
                  "status.hostIP": self.kubelet.machine_address,
                  # The downward API gives an empty value for a missing label.
                  "metadata.labels['topology.kubernetes.io/zone']": ""}
        fields |= {f"metadata.labels['{key}']": it for key, it in metadata["labels"].items()}
        variables: dict[str, str] = {}
        for it in self.spec["env"]:
            if "value" in it:
                value = expand(it["value"], variables)
            elif reference := it["valueFrom"].get("configMapKeyRef"):
                value = self.api.get(f"configmaps/{reference['name']}")["data"][reference["key"]]
            else:
                value = fields[it["valueFrom"]["fieldRef"]["fieldPath"]]
            variables[it["name"]] = value
        return variables

    def start(self) -> None:
        """Starts a container under a new address, if all volumes are there."""
        folders, pod = self.prepare_volumes(), self.api.get(f"pods/{self.name}")
        if not pod or not all(folders.values()):
            return
        variables, context = self.environment(pod["metadata"]), pod["spec"]["securityContext"]
        assert context["runAsUser"] == context["runAsGroup"] == context["fsGroup"] == USER
        spec = Spec(
            names=[self.name, f"{self.name}.{pod['spec']['subdomain']}.{DOMAIN}"],
            command=[expand(word, variables) for word in self.spec["command"] + self.spec["args"]],
            mounts={it["mountPath"]: (folders[it["name"]], it.get("readOnly", False))
                    for it in self.spec["volumeMounts"]},
            environment=variables,
            is_read_only=self.spec["securityContext"]["readOnlyRootFilesystem"],
            has_io_uring=context["seccompProfile"]["type"] != "RuntimeDefault")
        with self.kubelet.lock:
            self.container = Container(self.kubelet.engine, spec)
            self.is_connected, self.has_started = True, False
        # A runtime gives the output to the container's user, so that a hook can write to it.
        os.chown(self.container.log, USER, USER)
        self.report(False)

    def disconnect(self) -> None:
        with self.kubelet.lock:
            if self.container and self.is_connected:
                self.container.disconnect()
                self.is_connected = False

    def execute(self, command: list[str], seconds: float = 120, text: str = "") -> Result:
        """Runs a command as `kubectl exec` does."""
        assert self.container, f"{self.name} has no container"
        done: Result = self.container.execute(command, seconds, text)
        return done

    def passes(self, kind: str, seconds: float | None = None) -> bool:
        probe = self.spec[kind]
        seconds = seconds or probe["timeoutSeconds"]
        # The container can end at any moment.
        with contextlib.suppress(AssertionError, OSError, http.client.HTTPException,
                                 subprocess.TimeoutExpired):
            assert self.container
            if "exec" in probe:
                return self.execute(probe["exec"]["command"], seconds).returncode == 0
            port = self.ports[probe["httpGet"]["port"]]
            connection = connect(self.container.address, port, seconds,
                                 probe["httpGet"].get("scheme", "HTTP"))
            with contextlib.closing(connection):
                connection.request("GET", probe["httpGet"]["path"])
                return 200 <= connection.getresponse().status < 400
        return False

    def probe(self) -> None:
        self.has_started = self.has_started or self.passes("startupProbe")
        is_ready = self.has_started and self.passes("readinessProbe")
        if is_ready != self.is_ready and not self.is_machine_down:
            if is_ready:
                self.kubelet.on_ready(self)
            self.report(is_ready)

    def report(self, is_ready: bool) -> None:
        condition = {"type": "Ready", "status": str(is_ready),
                     "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
        self.api.request("PATCH", f"pods/{self.name}/status", {
            "metadata": {"uid": self.uid},
            "status": {"phase": "Running", "conditions": [condition]}})
        self.is_ready = is_ready

    def run_hook(self) -> None:
        if hook := self.spec.get("lifecycle", {}).get("preStop"):
            # The container may have ended.
            with contextlib.suppress(AssertionError):
                self.execute(hook["exec"]["command"], 3600)

    def terminate(self) -> None:
        """Runs the hook, stops the container, and deletes the object. No file is updated now."""
        grace = self.object["metadata"].get("deletionGracePeriodSeconds", 0)
        deadline = time.monotonic() + grace
        # A hook that is too slow ends with its container.
        start_thread(self.run_hook).join(grace)
        if self.container and self.is_running():
            with contextlib.suppress(ProcessLookupError):
                self.container.signal(signal.SIGTERM)
            try:
                # A kubelet allows 2 s even if the hook has used up the grace period.
                self.container.process.wait(max(deadline - time.monotonic(), 2))
            except subprocess.TimeoutExpired:
                self.container.signal(signal.SIGKILL)
                self.container.process.wait()
        self.disconnect()
        while self.is_machine_down and not self.is_forced:
            time.sleep(POLL_S)
        self.api.request("DELETE", f"pods/{self.name}",
                         {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def fail_machine(self) -> None:
        """Closes no connection, and leaves the pod ready, as for the first minute of a failure."""
        assert self.container
        self.is_machine_down = True
        self.disconnect()
        self.container.signal(signal.SIGKILL)
        self.container.process.wait()

    def repair_machine(self) -> None:
        self.is_machine_down = False

    def log(self) -> str:
        return self.container.log.read_text() if self.container else ""
