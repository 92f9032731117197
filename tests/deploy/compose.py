"""Replays a compose file: compose.py FILE THALWEG FOLDER, from the top of the tree, as root."""

import contextlib
import json
import os
import shlex
import socket
import sys
import threading
from pathlib import Path

import machines
import plain_yaml
from containers import OWNED, USER, Container, Engine, Spec, check_keys
from harness import wait_for
from workload import Workload

KEYS = """image pull_policy depends_on restart stop_grace_period read_only cap_drop security_opt
    ulimits healthcheck network_mode command volumes tmpfs hostname ports"""


def seconds(duration):
    return int(duration[:-1]) * {"s": 1, "m": 60}[duration[-1]]


def in_background(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def copy(source, target):
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


class Project:
    def __init__(self, file, engine):
        self.file, self.engine = file, engine
        [self.model] = plain_yaml.load(file.read_text())
        self.services = self.model["services"]
        self.nodes = [name for name, service in self.services.items() if "ports" in service]
        self.published = []
        for name, service in self.services.items():
            check_keys(service, KEYS)
            assert service["image"] == "thalweg", "not the image that the manual builds"
            targets = [it.split(":")[1] for it in service["volumes"]] + service.get("tmpfs", [])
            assert "/data" in targets, f"{name} gets an anonymous volume from the image"
            for ports in service.get("ports", []):
                assert ports.startswith("127.0.0.1:"), f"{ports} admits other machines"
                host, port, target = ports.split(":")
                self.published.append(f"{host}:{port}")
                in_background(self.forward, socket.create_server((host, int(port))), name, target)

    def forward(self, listener, name, port):
        """Publishes a port, like Docker's proxy."""
        while True:
            outside, _ = listener.accept()
            try:
                inside = socket.create_connection((self.engine.containers[name].address, port), 1)
            except (KeyError, OSError):
                outside.close()
                continue
            inside.settimeout(None)
            for source, target in (outside, inside), (inside, outside):
                source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                in_background(copy, source, target)

    def mounts(self, service):
        mounts = {}
        for volume in service["volumes"]:
            name, path, *options = volume.split(":")
            assert name in self.model["volumes"], f"the volume {name} is not declared"
            folder = self.engine.folder / f"volume-{name}"
            folder.mkdir(exist_ok=True)
            if path in OWNED:
                os.chown(folder, USER, 0)
            mounts[path] = (folder, options == ["ro"])
        return mounts

    def allows_io_uring(self, service):
        for option in service.get("security_opt", []):
            if option.startswith("seccomp="):
                profile = json.loads((self.file.parent / option.split("=")[1]).read_text())
                return any("io_uring_setup" in rule["names"] for rule in profile["syscalls"])
        return False

    def start(self, name):
        service = self.services[name]
        command = service["command"]
        assert service.get("hostname", name) == name
        assert "$" not in str(command), "variables are not replayed"
        container = Container(self.engine, Spec(
            names=[name], command=shlex.split(command) if isinstance(command, str) else command,
            mounts=self.mounts(service), is_read_only=service.get("read_only", False),
            has_io_uring=self.allows_io_uring(service), limits=service.get("ulimits", {})))
        self.publish()
        return container

    def publish(self):
        self.engine.publish((name, it.address) for name, it in self.engine.containers.items())

    def up(self, names):
        needed = [self.services[name]["depends_on"].items() for name in names]
        for name, how in {name: how for items in needed for name, how in items}.items():
            assert how == {"condition": "service_completed_successfully"}
            container = self.start(name)
            assert container.process.wait(60) == 0, f"{name} failed"
            container.disconnect()
        for name in names:
            self.start(name)

    def stop(self, name):
        self.engine.containers[name].stop(seconds(self.services[name]["stop_grace_period"]))
        self.publish()

    def is_healthy(self, name):
        check = self.services[name]["healthcheck"]
        kind, *command = check["test"]
        assert kind == "CMD"
        done = self.engine.containers[name].execute(command, seconds(check["timeout"]))
        return done.returncode == 0

    def wait(self, names):
        wait_for(f"{names} are healthy", lambda: all(map(self.is_healthy, names)))


def main(file, thalweg, folder):
    engine = Engine(thalweg, folder)
    project = Project(Path(file), engine)
    first, *others = project.nodes

    project.up([first])
    assert engine.containers[first].driver() == "io_uring", "the container does not allow io_uring"
    assert not project.is_healthy(first), "healthy without the other nodes"
    project.up(others)
    project.wait(project.nodes)
    [secret] = engine.folder.glob("volume-secret/*")
    assert len(secret.read_text()) > 40 and secret.stat().st_mode & 0o077 == 0
    print("the cluster has formed")

    # This process cannot resolve the containers' names, like a client on the host.
    workload = Workload(project.published[0])
    assert workload.addresses() == project.published, workload.addresses()
    for name in project.nodes:
        project.stop(name)
        workload.wait_for_writes()
        project.up([name])
        project.wait([name])
    workload.wait_for_writes()
    workload.finish()

    # In a container the published ports are unreachable, so this needs the other listener.
    inside = f"--bootstrap-server {others[0]}:19092"
    records = engine.containers[first].thalweg(
        f"consume orders --from-beginning --until-end {inside}")
    assert len(records.splitlines()) == workload.sent


if __name__ == "__main__":
    machines.alone()
    main(*sys.argv[1:])
