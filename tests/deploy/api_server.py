"""A Kubernetes API server with a few controllers, in a network namespace with only loopback.

There is no scheduler and no kubelet; helm_release.py does their part.
"""

import json
import secrets
import subprocess
from pathlib import Path
from typing import Any

from harness import spawn, wait_for
from machines import run

Object = dict[str, Any]
Result = subprocess.CompletedProcess[str]

CHART = "tuning/helm"
ENTER = ["nsenter", "--net=/run/netns/api"]
# No port can be taken, because the namespace is new.
ETCD, SERVER = "http://127.0.0.1:2379", "https://127.0.0.1:6443"


class ApiServer:
    def __init__(self, programs: Path, folder: Path) -> None:
        self.programs, self.folder = programs, folder
        self.environment = {"HOME": str(folder), "KUBECONFIG": str(folder / "kubeconfig"),
                            "PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
        run("ip netns add api")
        run("ip -n api link set lo up")
        self.write_credentials()
        self.start("etcd", f"--data-dir={folder}/etcd", f"--listen-client-urls={ETCD}",
                   f"--advertise-client-urls={ETCD}", "--listen-peer-urls=http://127.0.0.1:2380")
        self.start("kube-apiserver", f"--etcd-servers={ETCD}", "--bind-address=127.0.0.1",
                   "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none",
                   f"--cert-dir={folder}/certs", f"--token-auth-file={folder}/tokens",
                   "--service-account-issuer=test", f"--service-account-key-file={folder}/sa.key",
                   f"--service-account-signing-key-file={folder}/sa.key",
                   "--feature-gates=PodTopologyLabelsAdmission=true")
        wait_for("the API server", lambda: not self.call("kubectl get --raw /readyz").returncode,
                 poll_s=1)
        self.start("kube-controller-manager", f"--kubeconfig={folder}/kubeconfig",
                   "--secure-port=0", "--leader-elect=false",
                   "--controllers=statefulset,serviceaccount,pvc-protection,"
                   "garbagecollector,disruption")
        self.must("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")

    def write_credentials(self) -> None:
        token = secrets.token_hex(16)
        subprocess.run(["openssl", "genrsa", "-out", self.folder / "sa.key", "2048"], check=True)
        (self.folder / "tokens").write_text(f"{token},admin,1,system:masters\n")
        cluster = {"server": SERVER, "certificate-authority": "certs/apiserver.crt"}
        (self.folder / "kubeconfig").touch(0o600)
        (self.folder / "kubeconfig").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}))

    def start(self, program: str, *flags: str) -> None:
        """Starts a server, which ends with the test's PID namespace."""
        spawn([*ENTER, self.programs / program, *flags], self.folder / f"{program}.log",
              env=self.environment)

    def call(self, command: str, document: Object | None = None) -> Result:
        """Runs helm or kubectl, with a document as JSON on its standard input."""
        program, *words = command.split()
        return subprocess.run([*ENTER, self.programs / program, *words], env=self.environment,
                              input=json.dumps(document or {}), capture_output=True, text=True,
                              timeout=120, check=False)

    def must(self, command: str, document: Object | None = None) -> str:
        done = self.call(command, document)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout

    def refuses(self, command: str, message: str, document: Object | None = None) -> None:
        done = self.call(command, document)
        assert done.returncode != 0, f"{command} accepts {document}"
        assert message in done.stderr, f"{command} with {document}: {done.stderr}"

    def create(self, kind: str, name: str, version: str = "v1", **fields: Any) -> None:
        metadata = {"name": name} | fields.pop("metadata", {})
        self.must("kubectl create -f -",
                  {"apiVersion": version, "kind": kind, "metadata": metadata} | fields)

    def objects(self, kinds: str) -> dict[str, Object]:
        """Returns all objects of these kinds, under keys such as `Pod/thalweg-1`."""
        items = json.loads(self.must(f"kubectl get {kinds} --output json"))["items"]
        return {f"{it['kind']}/{it['metadata']['name']}": it for it in items}
