"""The manual's Compose commands, under a client that writes while nodes are killed."""

import os
import signal
from pathlib import Path

import manual
from harness import running, wait_for
from podman import attempt, inspect, logs, podman, run
from single import describe
from workload import MIN_ISR, PARTITIONS, REPLICAS, Workload

NODES = [f"thalweg-node{number}-1" for number in (1, 2, 3)]
SECRET = "/etc/kafka/secrets/peers"


def is_healthy(node: str) -> bool:
    """Runs a container's health check, which Podman leaves to the timers of systemd."""
    return attempt("podman", "healthcheck", "run", node).returncode == 0


class Project:
    def __init__(self, folder: Path) -> None:
        self.log = folder / "compose.log"
        up, self.status = manual.commands("Compose")
        start = up.index("up")
        self.program, self.up_arguments = ["docker-compose", *up[2:start]], up[start:]
        self.environment = dict(os.environ)
        for name in "THALWEG_SECCOMP", "KAFKA_CREATE_TOPICS":
            [assignment] = manual.quoted("Compose", f"{name}=")
            self.environment[name] = assignment.removeprefix(f"{name}=")

    def run(self, *arguments: str) -> str:
        return run(*self.program, *arguments, env=self.environment)

    def up(self) -> None:
        """Runs the manual's `up`, which waits until all nodes are healthy."""
        with running([*self.program, *self.up_arguments], self.log, env=self.environment) as up:
            wait_for("`up` ends", lambda: up.poll() is not None, poll_s=0.5,
                     check=lambda: [is_healthy(node) for node in NODES])
            assert up.returncode == 0, "`up` has failed"


def wait_for_isrs(workload: Workload, size: int) -> None:
    wait_for(f"ISRs of {size}", lambda: workload.isrs() == [size] * PARTITIONS)
    workload.wait_for_writes()


def check(folder: Path) -> None:
    project = Project(folder)
    first, second, third = NODES

    project.up()
    run(*project.status)
    assert all("driver       io_uring" in logs(node) for node in NODES)
    assert podman("exec", first, "stat", "--format=%a %s", SECRET) == "600 45"
    wait_for("the declared topic", lambda: describe("prices") == (2, 3, "compact"),
             retried=(KeyError,))
    # This process cannot resolve the containers' names, like any client on the host.
    published = project.status[-1].split(",")
    workload = Workload(published[0])
    assert workload.addresses() == published, workload.addresses()

    project.run("kill", "node1")
    wait_for_isrs(workload, MIN_ISR)
    assert not is_healthy(second), "healthy while a node is down"
    project.run("start", "node1")
    wait_for("a healthy cluster", lambda: is_healthy(first))
    wait_for_isrs(workload, REPLICAS)

    # The engine has not caused this end, so its restart policy applies.
    os.kill(inspect(third)["State"]["Pid"], signal.SIGKILL)
    wait_for("a restart", lambda: logs(third).count("started in") == 2)
    wait_for("a healthy cluster", lambda: is_healthy(third))
    wait_for_isrs(workload, REPLICAS)
    workload.finish()

    project.run("stop")
    assert [inspect(node)["State"]["ExitCode"] for node in NODES] == [0, 0, 0]
    project.run("down")
    del project.environment["KAFKA_CREATE_TOPICS"]
    project.up()
    # The published ports are unreachable from a container, so this needs the other listener.
    [network] = manual.quoted("Compose", "thalweg_")
    [inside] = manual.quoted("Compose", "node1:")
    records = podman("run", "--rm", "--network", network, "thalweg", "thalweg", "consume", "orders",
                     "--from-beginning", "--until-end", "--bootstrap-server", inside)
    assert len(records.splitlines()) == workload.sent

    for node in [*NODES, "thalweg-secret-1"]:
        volumes = [mount.get("Name", "thalweg_") for mount in inspect(node)["Mounts"]]
        assert all(it.startswith("thalweg_") for it in volumes), f"{node} has an anonymous volume"
    project.run("down", "--volumes")
    assert "thalweg_" not in podman("volume", "ls")
