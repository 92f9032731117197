"""Distributed workers of Kafka Connect, for the tests that need some."""

import faulthandler
import json
import signal
import urllib.error
import urllib.request
from pathlib import Path

from harness import free_port, spawn, wait_for

PATIENCE_S = 90

# A test that is ended because it takes too long says where it was waiting.
faulthandler.register(signal.SIGTERM, chain=True)

#: A worker that died is missed after seconds, not minutes, and its work goes to others at once.
SETTINGS = {
    "config.storage.replication.factor": -1,
    "offset.storage.replication.factor": -1,
    "status.storage.replication.factor": -1,
    "offset.flush.interval.ms": 1_000,
    "session.timeout.ms": 6_000,
    "heartbeat.interval.ms": 1_000,
    "scheduled.rebalance.max.delay.ms": 0,
    "exactly.once.source.support": "enabled",
    "plugin.discovery": "service_load",
}


class Worker:
    """One process of a group; its log and its settings are files of the folder."""

    def __init__(self, folder, jars, group, settings):
        self.address = f"127.0.0.1:{free_port()}"
        self.log = Path(folder, f"worker-{self.address}.log")
        self.jars = jars
        self.file = Path(folder, f"worker-{self.address}.properties")
        own = SETTINGS | settings | {"group.id": group, "listeners": f"http://{self.address}"}
        own |= {f"{what}.storage.topic": f"{group}-{what}s"
                for what in ("config", "offset", "status")}
        self.file.write_text("".join(f"{name}={value}\n" for name, value in own.items()))
        self.start()

    def start(self):
        self.process = spawn(
            ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-Dlog4j2.level=INFO", "-cp",
             f"{self.jars}/*", "org.apache.kafka.connect.cli.ConnectDistributed", self.file],
            self.log)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stop(self):
        self.process.terminate()
        assert self.process.wait(PATIENCE_S) in (0, 143), "a worker did not end well"

    def ask(self, path, method="GET", body=None):
        """None as long as the worker has no answer: it starts, or its group changes."""
        assert self.process.poll() is None, f"the worker at {self.address} ended"
        request = urllib.request.Request(f"http://{self.address}{path}", method=method,
                                         data=json.dumps(body).encode() if body else None,
                                         headers={"Content-Type": "application/json"})
        try:
            with urllib.request.urlopen(request, timeout=PATIENCE_S) as reply:
                return json.load(reply)
        except urllib.error.HTTPError as error:
            said = error.read().decode()
            assert error.code in (404, 409, 500, 503), said
        except OSError:
            pass
        return None

    def connect(self, name, settings):
        """Starts a connector, or changes it."""
        wait_for(f"connector {name} is taken",
                 lambda: self.ask(f"/connectors/{name}/config", "PUT", settings))

    def runs_at(self, name):
        """The address of the worker with this connector's task, once that runs."""
        status = self.ask(f"/connectors/{name}/status") or {"tasks": []}
        for task in status["tasks"]:
            assert task["state"] != "FAILED", task["trace"]
            if task["state"] == "RUNNING":
                return task["worker_id"]
        return None


def tell(workers):
    """What the workers said last, marked as a log for whoever runs the test."""
    for worker in workers:
        print(f"| the end of {worker.log.name}:")
        for line in worker.log.read_text(errors="replace").splitlines()[-40:]:
            print(f"| {line[:300]}")
