"""MinIO on the loopback interface, and nodes that tier to it. It needs only Python's library.

    with Minio(program, folder) as store, TieredCluster(thalweg, folder, 3, store) as cluster:
        cluster.await_healthy()
        cluster.create_tiered("events", partitions=3)
"""

import contextlib
import hashlib
import hmac
import http.client
import json
import os
import re
import signal
import struct
import subprocess
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Self
from urllib.parse import quote

from harness import TIMEOUT_S, Cluster, assert_running, free_ports, spawn, wait_for
from harness.processes import Command, Process
from raw_client import Connection, compact_array, compact_string, frame

ACCESS_KEY = "dummy-access-key"
SECRET_KEY = "dummy-secret-4e1f0c77b2"
BUCKET = "tiered"
PREFIX = "cluster"
OPTION = "remote.log.storage.option."
#: The timestamp with which ListOffsets asks for the local start (KIP-405).
EARLIEST_LOCAL = -4
#: Records move within seconds, in objects of 1 MiB.
TIERED_TOPIC = {"remote.storage.enable": "true", "local.retention.ms": "1000",
                "segment.bytes": str(1 << 20)}


def clean_environment() -> dict[str, str]:
    """Returns the environment without the machine's cloud credentials, endpoints and proxies."""
    foreign = re.compile(r"(?i)(AWS|GOOGLE|GCE|AZURE|AZURITE|MINIO|IDENTITY)_.*|.*_PROXY")
    return {name: value for name, value in os.environ.items() if not foreign.fullmatch(name)}


def overrides(settings: dict[str, str], flag: str = "--override") -> list[str]:
    return [word for key, value in settings.items() for word in (flag, f"{key}={value}")]


class Minio:
    """A server with the bucket BUCKET, its data in FOLDER/minio, and the log FOLDER/minio.log."""

    def __init__(self, program: str, folder: str) -> None:
        self.program = program
        self.folder = folder
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        self.process: Process | None = None

    def __enter__(self) -> Self:
        try:
            self.start()
            self.create_bucket(BUCKET)
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self) -> None:
        """Starts the server, also after `kill`, and waits until it serves."""
        environment = clean_environment() | {
            "MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY,
            "MINIO_BROWSER": "off", "MINIO_UPDATE": "off", "HOME": self.folder,
            # This allows a directory on the root file system, and saves memory.
            "MINIO_CI_CD": "on"}
        command = [self.program, "server", "--quiet", "--address", self.address,
                   f"{self.folder}/minio"]
        process = self.process = spawn(command, f"{self.folder}/minio.log", env=environment)
        wait_for("MinIO serves", lambda: self.request("GET", "/")[0] == 200, retried=(OSError,),
                 check=lambda: assert_running("MinIO", process))

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
        self.process = None

    def pause(self) -> None:
        assert self.process
        self.process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        assert self.process
        self.process.send_signal(signal.SIGCONT)

    def settings(self, bucket: str = BUCKET, secret: str = SECRET_KEY) -> dict[str, str]:
        """Returns the broker keys with which a node uses this server."""
        return {"remote.log.storage.url": f"s3://{bucket}/{PREFIX}",
                f"{OPTION}endpoint": f"http://{self.address}",
                f"{OPTION}access_key_id": ACCESS_KEY, f"{OPTION}secret_access_key": secret}

    def options(self) -> list[str]:
        """Returns `settings` as options of `serve`, `doctor` and `tier`."""
        return overrides(self.settings())

    def create_bucket(self, name: str) -> None:
        status, body = self.request("PUT", f"/{name}")
        assert status == 200, body

    def objects(self, bucket: str = BUCKET) -> dict[str, int]:
        """Returns the size of each object, by its key with PREFIX."""
        found: dict[str, int] = {}
        while True:
            after = quote(max(found, default=""), safe="")
            status, body = self.request("GET", f"/{bucket}", f"list-type=2&start-after={after}")
            assert status == 200, body
            listed = re.findall(r"<Key>(.*?)</Key>.*?<Size>(\d+)</Size>", body.decode())
            found.update((key, int(size)) for key, size in listed)
            if b"<IsTruncated>true" not in body:
                return found

    def request(self, method: str, path: str, query: str = "",
                body: bytes = b"") -> tuple[int, bytes]:
        """Sends a request with AWS's signature version 4. `query` is sorted and encoded."""
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        digest = hashlib.sha256(body).hexdigest()
        headers = {"host": self.address, "x-amz-content-sha256": digest, "x-amz-date": now}
        names, scope = ";".join(headers), f"{now[:8]}/us-east-1/s3/aws4_request"
        lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
        canonical = f"{method}\n{path}\n{query}\n{lines}\n{names}\n{digest}".encode()
        signed = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical).hexdigest()}"
        key = f"AWS4{SECRET_KEY}".encode()
        for part in [*scope.split("/"), signed]:
            key = hmac.digest(key, part.encode(), "sha256")
        headers["authorization"] = (f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, "
                                    f"SignedHeaders={names}, Signature={key.hex()}")
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=30)) as link:
            link.request(method, f"{path}?{query}" if query else path, body, headers)
            response = link.getresponse()
            return response.status, response.read()


class TieredCluster(Cluster):
    """Nodes with a store, a metrics port and a console each. A single node is standalone."""

    shards = 2

    def __init__(self, thalweg: str, folder: str, count: int, store: Minio | dict[str, str],
                 options: Iterable[str] = ()) -> None:
        super().__init__(thalweg, folder, count, options)
        settings = store.settings() if isinstance(store, Minio) else store
        #: The broker keys of each node, which its next start writes to `config(node)`.
        self.settings = {node: dict(settings) for node in self.nodes}
        #: Further environment variables of the nodes and of `offline`.
        self.variables: dict[str, str] = {}
        self.metrics = {node: f"127.0.0.1:{free_ports(1)[0]}" for node in self.nodes}
        self.consoles = {node: f"127.0.0.1:{free_ports(1)[0]}" for node in self.nodes}

    def config(self, node: int) -> str:
        return f"{self.data(node)}.properties"

    def node_options(self, node: int) -> list[str]:
        lines = (f"{key}={value}\n" for key, value in self.settings[node].items())
        Path(self.config(node)).write_text("".join(lines), encoding="utf-8")
        alone = ["--data-dir", self.data(node), "--listen", self.addresses[node]]
        return [*(super().node_options(node) if len(self.nodes) > 1 else alone),
                "--config", self.config(node), "--metrics", self.metrics[node],
                "--console", self.consoles[node], "--shards", str(self.shards)]

    def launch(self, node: int, command: Command) -> None:
        environment = clean_environment() | self.variables
        self.processes[node] = spawn(command, f"{self.data(node)}.log", env=environment)

    def await_ready(self) -> None:
        """Waits until every running node serves clients."""
        def are_ready() -> bool:
            return all(get(self.metrics[node], "/readyz")[0] == 200 for node in self.processes)

        wait_for("the nodes serve", are_ready, retried=(OSError,), check=self.assert_alive)

    def create_tiered(self, topic: str, partitions: int = 1, **configs: object) -> None:
        """Creates a topic with TIERED_TOPIC and `configs`, whose underscores stand for dots."""
        given = {key.replace("_", "."): str(value) for key, value in configs.items()}
        self.run("topic", "create", topic, "--partitions", partitions,
                 *overrides(TIERED_TOPIC | given, "--config"))

    def metric(self, name: str, label: str = "", nodes: Iterable[int] | None = None) -> float:
        """Returns the sum of the series of `name` that contain `label`, over the running nodes."""
        pages = (get(self.metrics[node], "/metrics")[1] for node in nodes or self.processes)
        series = (it for page in pages for it in re.findall(rf"(?m)^{name}[{{ ].*$", page))
        return sum(float(line.rsplit(" ", 1)[1]) for line in series if label in line)

    def local_start(self, topic: str, partition: int) -> int:
        """Returns the first offset on the leader's disk, or -1 while no node answers as leader."""
        query = struct.pack(">iiqb", partition, -1, EARLIEST_LOCAL, 0)
        topics = compact_array([compact_string(topic) + compact_array([query]) + b"\0"])
        request = frame(2, 8, struct.pack(">bib", 0, -1, 0) + topics + b"\0")
        for node in list(self.processes):
            port = int(self.addresses[node].rsplit(":", 1)[1])
            with contextlib.suppress(OSError), Connection(port) as connection:
                error, _, offset = struct.unpack_from(">hqq", connection.call(request),
                                                      12 + len(topic))
                if error == 0:
                    return int(offset)
        return -1

    def offline(self, *words: object) -> subprocess.CompletedProcess[str]:
        """Runs a command that takes no --bootstrap-server."""
        return subprocess.run([self.thalweg, *map(str, words)], capture_output=True, text=True,
                              check=False, timeout=TIMEOUT_S,
                              env=clean_environment() | self.variables)

    def doctor(self, node: int) -> dict[str, tuple[str, str]]:
        """Returns the state and the text of each finding about the node's bucket."""
        done = self.offline("doctor", "--config", self.config(node), "--data-dir", self.data(node),
                            "--listen", self.addresses[node], "--output", "json")
        assert done.stdout, done.stderr
        return {it["what"]: (it["state"], it["found"]) for it in json.loads(done.stdout)["findings"]
                if it["area"] == "tiered storage"}


def get(address: str, path: str) -> tuple[int, str]:
    """Returns the status and the text of a page."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=30)) as link:
        link.request("GET", path)
        response = link.getresponse()
        return response.status, response.read().decode()
