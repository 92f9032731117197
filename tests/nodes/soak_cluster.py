"""The soak's four nodes: secured, tiered to MinIO, and each on a small volume with a disk mark."""

import contextlib
import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from harness import wait_for
from small_volume import volume
from soak_records import MIN_AGE_S
from storm import SecuredStormCluster
from tiered_harness import Minio, TieredCluster, overrides

NODES = 4
VOLUME_BYTES = 512 << 20
MARK_PERCENT = 50
#: Only a hang takes this long. A node that was slow repeatedly stays demoted for up to 320 s.
DEADLINE_S = 480
SETTINGS = {
    "log.retention.disk.percent": str(MARK_PERCENT),
    "log.retention.disk.min.ms": f"{MIN_AGE_S}000",
    "log.retention.check.interval.ms": "5000",
    "auto.balance.dead.node.ms": "15000",
    "auto.balance.delay.ms": "5000",
    # The caches are full within the first minute, so later growth is a leak.
    "cache.bytes": str(32 << 20),
    "index.cache.bytes": str(4 << 20),
}

Json = dict[str, Any]


class Timeline:
    def __init__(self) -> None:
        self.began = time.monotonic()

    def seconds(self) -> float:
        return time.monotonic() - self.began

    def note(self, text: str) -> None:
        """Prints a line with the time of the nodes' logs, and that of the run."""
        print(f"{time.strftime('%T', time.gmtime())} {self.seconds():5.0f} s  {text}", flush=True)


class SoakCluster(TieredCluster, SecuredStormCluster):
    """The nodes start with the program `earlier`. All commands are those of `thalweg`."""

    session_ms = 60_000

    def __init__(self, thalweg: str, earlier: str, folder: str, store: Minio) -> None:
        super().__init__(earlier, folder, NODES, store.settings() | SETTINGS)
        self.thalweg, self.store = thalweg, store
        #: What each node runs from its next start on.
        self.programs = dict.fromkeys(self.nodes, earlier)
        #: Each of these raises if something has failed in the background. All waits call them.
        self.checks: list[Callable[[], object]] = [self.assert_alive]
        self.mounts = {node: contextlib.ExitStack() for node in self.nodes}
        self.volumes: dict[int, Path] = {}

    def __exit__(self, *failure: object) -> None:
        super().__exit__()
        for node, path in self.volumes.items():
            if any(failure):
                subprocess.run(["cp", "-a", "--sparse=always", path / "data", self.data(node)],
                               check=False)
            self.mounts[node].close()

    def replace_volume(self, node: int) -> None:
        parent = Path(self.folder, f"disk-{node}")
        self.mounts[node].close()
        if node in self.volumes:
            self.volumes.pop(node).rmdir()
        parent.mkdir(exist_ok=True)
        self.volumes[node] = self.mounts[node].enter_context(volume(parent, VOLUME_BYTES))

    def node_options(self, node: int) -> list[str]:
        return ["--config", f"{self.files}/node-{node}/server.properties",
                "--data-dir", f"{self.volumes[node]}/data", "--metrics", self.metrics[node],
                "--console", self.consoles[node], "--shards", str(self.shards),
                *overrides(self.settings[node])]

    def start(self, node: int) -> None:
        if node not in self.volumes:
            self.replace_volume(node)
        self.launch(node, [self.programs[node], "serve", *self.mode, *self.options,
                           *self.node_options(node)])

    def attempt(self, *words: object, stdin: str = "") -> subprocess.CompletedProcess[str]:
        return super().attempt(*words, *self.admin_options, stdin=stdin)

    def check(self) -> None:
        for check in self.checks:
            check()

    def until[T](self, what: str, condition: Callable[[], T | None],
                 describe: Callable[[], object] | None = None) -> T:
        return wait_for(what, condition, timeout_s=DEADLINE_S, poll_s=1, check=self.check,
                        describe=describe or (lambda: self.status_text(self.servers)))

    def run_for(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        wait_for("time passes", lambda: time.monotonic() >= end, timeout_s=seconds + DEADLINE_S,
                 poll_s=0.5, check=self.check)

    def is_healthy(self, node: int) -> bool:
        return bool(self.command(self.addresses[node], "status", "--check").returncode == 0)

    def described(self, node: int, witness: int) -> Json:
        """Returns a node's row in the status that `witness` gives, or nothing without an answer."""
        done = self.command(self.addresses[witness], "status", "--output", "json")
        rows = json.loads(done.stdout)["nodes"] if done.returncode == 0 else []
        return next((it for it in rows if it["id"] == node * 1_000), {})

    def client_settings(self) -> Json:
        # Without the last key, librdkafka can deadlock; see src/docs/compatibility.md.
        return {**self.login_settings("admin"), "bootstrap.servers": self.servers, "log_level": 4,
                "reconnect.backoff.max.ms": 1_000, "metadata.recovery.strategy": "none"}
