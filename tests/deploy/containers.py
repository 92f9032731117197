"""Containers without an engine: each has namespaces, an address and a root folder like the image's.

Everything is inside the namespaces of `machines.alone`. Cgroups are not replayed, and of a seccomp
profile only whether it allows io_uring: tests/tuning.rs runs a broker under the whole profile.
"""

import ctypes
import errno
import itertools
import os
import re
import shlex
import shutil
import struct
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

from harness import spawn, wait_for
from machines import run

NETWORK = "10.99.0"
#: The image's user, and its group.
USER = 1000
#: The programs of the image that the pods and the tests may call, besides `thalweg`.
PROGRAMS = ("sh", "awk", "date", "getent", "grep", "sleep", "timeout")
PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
HOSTS_BYTES = 2048


def check_keys(mapping, known):
    """Fails on a key that the replay would ignore without anybody having decided so."""
    unknown = set(mapping) - set(known.split())
    assert not unknown, f"the replay does not know {sorted(unknown)}"


def write_hosts(file, entries):
    """Overwrites in place and at a fixed length, because the file is mounted and being read."""
    lines = "".join(f"{address} {name}\n" for name, address in entries)
    file.touch()
    with file.open("r+") as hosts:
        hosts.write(f"127.0.0.1 localhost\n{lines}".ljust(HOSTS_BYTES, "\n"))


def block_io_uring():
    """Installs a seccomp filter that fails io_uring_setup, as the engines' default profiles do."""
    load_number, jump_if_equal, result, io_uring_setup = 0x20, 0x15, 0x06, 425
    steps = [(load_number, 0, 0, 0), (jump_if_equal, 0, 1, io_uring_setup),
             (result, 0, 0, 0x5_0000 | errno.EPERM), (result, 0, 0, 0x7FFF_0000)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    set_seccomp, mode_filter = 22, 2
    assert ctypes.CDLL(None).prctl(set_seccomp, ctypes.c_ulong(mode_filter), program) == 0


class Engine:
    """The image, the network and its names. This process is the host, at the network's bridge."""

    def __init__(self, thalweg, folder):
        self.folder = Path(folder).resolve()
        self.image = self.folder / "image"
        self.numbers = itertools.count(1)
        self.containers = {}
        #: What DNS answers, as pairs of a name and an address.
        self.records = []
        self.build_image(thalweg)
        # `ip netns` keeps its names in /run.
        run("mount -t tmpfs none /run")
        run("ip link set lo up")
        run("ip link add switch type bridge")
        run("ip link set switch address 02:00:00:00:00:fe up")
        run(f"ip address add {NETWORK}.254/24 dev switch")
        write_hosts(self.folder / "hosts", [])
        run(f"mount --bind {self.folder}/hosts /etc/hosts")
        run(f"mount --bind {self.image}/etc/nsswitch.conf /etc/nsswitch.conf")

    def build_image(self, thalweg):
        script = '. tests/installed/root.sh; copy_programs "$1" "${@:3}"; copy_libraries "$1" "$2"'
        subprocess.run(["bash", "-ec", script, "-", self.image, thalweg, *PROGRAMS], check=True)
        shutil.copy(thalweg, self.image / "usr/local/bin/thalweg")
        (self.image / "etc/hosts").touch()
        (self.image / "etc/nsswitch.conf").write_text("hosts: files\n")

    def publish(self, records, to_host=False):
        """Sets what DNS answers in all containers, and optionally in this process."""
        self.records = list(records)
        for container in self.containers.values():
            container.write_hosts()
        if to_host:
            write_hosts(self.folder / "hosts", self.records)


@dataclass
class Spec:
    #: The host name first, then the other names that the container's own /etc/hosts has for it.
    names: list
    command: list
    #: For each path in the container, the host's folder and whether it is read-only.
    mounts: dict
    is_read_only: bool = False
    has_io_uring: bool = False
    environment: dict = field(default_factory=dict)


class Container:
    """A running container. Each one gets an address that no earlier one had."""

    def __init__(self, engine, spec):
        self.engine, self.spec, self.name = engine, spec, spec.names[0]
        self.number = next(engine.numbers)
        self.address = f"{NETWORK}.{self.number}"
        self.hosts = engine.folder / f"hosts-{self.number}"
        self.log = engine.folder / f"{self.name}-{self.number}.log"
        engine.containers[self.name] = self
        self.write_hosts()
        self.connect()
        namespaces = ["nsenter", f"--net=/run/netns/c{self.number}", "unshare", "--mount", "--uts",
                      "--pid", "--fork", "--kill-child"]
        self.process = spawn([*namespaces, "sh", "-ec", self.script()], self.log,
                             preexec_fn=None if spec.has_io_uring else block_io_uring)
        self.pid = None
        wait_for(f"{self.name} starts", self.has_started)

    def write_hosts(self):
        local = [(name, self.address) for name in self.spec.names]
        others = [record for record in self.engine.records if record[0] not in self.spec.names]
        write_hosts(self.hosts, local + others)

    def connect(self):
        namespace, port = f"c{self.number}", f"port{self.number}"
        run(f"ip netns add {namespace}")
        run(f"ip link add {port} type veth peer name eth0 netns {namespace}")
        run(f"ip link set {port} master switch up")
        run(f"ip -n {namespace} link set lo up")
        run(f"ip -n {namespace} link set eth0 up")
        run(f"ip -n {namespace} address add {self.address}/24 dev eth0")

    def script(self):
        root = self.engine.image
        lines = [["hostname", self.name], ["mount", "--bind", root, root],
                 ["mount", "-t", "proc", "proc", root / "proc"],
                 ["mount", "--rbind", "/dev", root / "dev"],
                 ["mount", "--rbind", "/sys", root / "sys"],
                 ["mount", "--bind", self.hosts, root / "etc/hosts"]]
        for path, (source, is_read_only) in self.spec.mounts.items():
            lines.append(["mkdir", "-p", f"{root}{path}"])
            lines.append(["mount", "--bind", "-r" if is_read_only else "-w", source,
                          f"{root}{path}"])
        if self.spec.is_read_only:
            lines.append(["mount", "-o", "remount,bind,ro", root])
        lines.append(["exec", *self.as_user(self.spec.command)])
        return "\n".join(shlex.join(map(str, line)) for line in lines)

    def as_user(self, command):
        environment = {"PATH": PATH, "HOSTNAME": self.name} | self.spec.environment
        return ["env", "-i", *(f"{name}={value}" for name, value in environment.items()),
                "chroot", f"--userspec={USER}:{USER}", self.engine.image, *command]

    def has_started(self):
        """Finds the container's first process, and returns whether it has dropped root."""
        parent = self.process.pid
        try:
            self.pid = int(Path(f"/proc/{parent}/task/{parent}/children").read_text())
            return f"Uid:\t{USER}\t" in Path(f"/proc/{self.pid}/status").read_text()
        except (OSError, ValueError):
            return self.process.poll() is not None

    def check_running(self):
        assert self.process.poll() is None, f"{self.name} exited with {self.process.returncode}"

    def execute(self, command, seconds=60, text=""):
        """Runs a command in the container, like `docker exec`."""
        self.check_running()
        enter = ["nsenter", f"--target={self.pid}", "--mount", "--uts", "--net", "--pid"]
        return subprocess.run([*enter, *self.as_user(command)], input=text, capture_output=True,
                              text=True, timeout=seconds, check=False)

    def thalweg(self, arguments, text=""):
        """Runs a command that must succeed, and returns its output."""
        done = self.execute(["thalweg", *arguments.split()], text=text)
        assert done.returncode == 0, f"thalweg {arguments}: {done.stderr}"
        return done.stdout

    def driver(self):
        return wait_for("the banner", lambda: re.search(r"driver +(\w+)", self.log.read_text()))[1]

    def signal(self, number):
        os.kill(self.pid, number)

    def disconnect(self):
        run(f"ip link delete port{self.number}")
        del self.engine.containers[self.name]
