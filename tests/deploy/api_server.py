"""A Kubernetes API server with a few controllers, in the network namespace of `machines.alone`.

There is no scheduler and no kubelet; kubelet.py does their part.
"""

import json
import secrets
import shlex
import ssl
import subprocess
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from harness import spawn, wait_for

Object = dict[str, Any]
Result = subprocess.CompletedProcess[str]

CHART = "tuning/helm"
# No port can be taken, because the namespace is new.
ETCD, SERVER = "http://127.0.0.1:2379", "https://127.0.0.1:6443"


class ApiServer:
    def __init__(self, programs: Path, folder: Path) -> None:
        self.programs, self.folder, self.token = programs, folder, secrets.token_hex(16)
        self.environment = {"HOME": str(folder), "KUBECONFIG": str(folder / "kubeconfig"),
                            "PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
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
        trust = ssl.create_default_context(cafile=folder / "certs/apiserver.crt")
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}),
                                                  urllib.request.HTTPSHandler(context=trust))

    def write_credentials(self) -> None:
        subprocess.run(["openssl", "genrsa", "-out", self.folder / "sa.key", "2048"], check=True)
        (self.folder / "tokens").write_text(f"{self.token},admin,1,system:masters\n")
        cluster = {"server": SERVER, "certificate-authority": "certs/apiserver.crt"}
        (self.folder / "kubeconfig").touch(0o600)
        (self.folder / "kubeconfig").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}))

    def start(self, program: str, *flags: str) -> None:
        """Starts a server, which ends with the test's PID namespace."""
        spawn([self.programs / program, *flags], self.folder / f"{program}.log",
              env=self.environment)

    def call(self, command: str, document: Object | str | None = None) -> Result:
        """Runs helm or kubectl, with a text, or an object as JSON, on its standard input."""
        program, *words = shlex.split(command)
        text = document if isinstance(document, str) else json.dumps(document or {})
        return subprocess.run([self.programs / program, *words], env=self.environment, input=text,
                              capture_output=True, text=True, timeout=120, check=False)

    def must(self, command: str, document: Object | str | None = None) -> str:
        done = self.call(command, document)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout

    def refuses(self, command: str, message: str, document: Object | str | None = None) -> None:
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

    def request(self, method: str, path: str, body: Object | None = None) -> Object:
        """Sends a request about the namespace `default`, which is much cheaper than kubectl.

        Returns an empty object if the target is gone, or was replaced by one with another uid.
        """
        group = "apis/apps/v1" if path.startswith("statefulsets") else "api/v1"
        kind = "merge-patch+json" if method == "PATCH" else "json"
        request = urllib.request.Request(
            f"{SERVER}/{group}/namespaces/default/{path}",
            json.dumps(body).encode() if body else None,
            {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{kind}"},
            method=method)
        try:
            with self.opener.open(request, timeout=60) as response:
                result: Object = json.load(response)
        except urllib.error.HTTPError as error:
            message = error.read().decode()
            assert error.code == 404 or "uid" in message.lower(), f"{method} {path}: {message}"
            return {}
        return result

    def get(self, path: str) -> Object:
        return self.request("GET", path)
