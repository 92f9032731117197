"""Faults that make one of the machines of `machines` slow: its disk, its links or its process."""

import contextlib
import os
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import machines

#: Stands for the clients, which run on the switch, where a node is expected.
CLIENTS = 254


class Unsupported(Exception):
    """The kernel or the file system cannot cause a fault."""


def device_of(folder: str) -> str:
    """Returns MAJOR:MINOR of the disk with `folder`. A cgroup cannot limit a partition."""
    number = os.stat(folder).st_dev
    device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
    disk = device.parent if (device / "partition").exists() else device
    return (disk / "dev").read_text().strip()


class Disk:
    """A cgroup of version 1 or 2 that limits the writes of its processes to one device."""

    def __init__(self, folder: str) -> None:
        self.device = device_of(folder)
        self.is_version_1 = os.path.isdir("/sys/fs/cgroup/blkio")
        parent = "/sys/fs/cgroup/blkio" if self.is_version_1 else "/sys/fs/cgroup"
        self.cgroup = Path(tempfile.mkdtemp(prefix="thalweg-test-", dir=parent))

    def command(self, command: list[str]) -> list[str]:
        """Returns a command that joins the cgroup, and then becomes `command`."""
        return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', f"{self.cgroup}/cgroup.procs", *command]

    def limit(self, writes_per_s: int = 0, bytes_per_s: int = 0) -> None:
        """Sets both limits. 0 means none."""
        if self.is_version_1:
            files = {"blkio.throttle.write_iops_device": str(writes_per_s),
                     "blkio.throttle.write_bps_device": str(bytes_per_s)}
        else:
            files = {"io.max": f"wiops={writes_per_s or 'max'} wbps={bytes_per_s or 'max'}"}
        for name, value in files.items():
            (self.cgroup / name).write_text(f"{self.device} {value}")

    def hang(self) -> None:
        # The smallest write then takes 40 s.
        self.limit(bytes_per_s=100)


@contextlib.contextmanager
def disks(folder: str) -> Iterator[dict[int, Disk]]:
    """Yields a disk for each node. Their processes must have ended by the end of the block."""
    with contextlib.ExitStack() as stack:
        made = {}
        try:
            for node in machines.nodes():
                made[node] = Disk(folder)
                stack.callback(made[node].cgroup.rmdir)
                made[node].limit()
        except OSError as error:
            raise Unsupported(f"no cgroup limits the writes to {folder}: {error}") from error
        yield made


def nft(node: int, rules: str) -> None:
    command = ["nft", "-f", "-"]
    subprocess.run(command if node == CLIENTS else machines.on(node, command), input=rules,
                   text=True, check=True)


@contextlib.contextmanager
def dropped(links: list[tuple[int, int]], condition: str = "") -> Iterator[None]:
    """Drops the packets from each source to its target that meet a condition of nftables.

    They are dropped on arrival, since a sender's kernel would notice a drop of its own.
    """
    targets = {target for _, target in links}
    for target in targets:
        sources = ", ".join(machines.address(source) for source, to in links if to == target)
        nft(target, f"""table ip faults {{
            chain input {{
                type filter hook input priority 0
                ip saddr {{ {sources} }} {condition} drop
            }}
        }}""")
    try:
        yield
    finally:
        for target in targets:
            nft(target, "delete table ip faults")


def both_ways(node: int, others: list[int]) -> list[tuple[int, int]]:
    return [link for other in others for link in ((node, other), (other, node))]


def loss(percent: int) -> str:
    """Returns the condition for `dropped` that a random share of the packets meets."""
    return f"numgen random mod 100 < {percent}"


@contextlib.contextmanager
def narrow_link(node: int, bytes_per_s: int) -> Iterator[None]:
    """Limits what a node receives, behind a queue of 50 ms."""
    machines.run(f"tc qdisc add dev port{node} root tbf rate {8 * bytes_per_s}bit burst 16kb "
                 "latency 50ms")
    try:
        yield
    finally:
        machines.run(f"tc qdisc delete dev port{node} root")


def check_network_faults() -> None:
    try:
        with dropped([(1, 2)], loss(1)), narrow_link(1, 1_000_000):
            pass
    except subprocess.CalledProcessError as error:
        raise Unsupported(f"the kernel cannot drop or delay packets: {error}") from error


@contextlib.contextmanager
def repeated(begin: Callable[[], object], end: Callable[[], object], length_s: float,
             period_s: float) -> Iterator[None]:
    """Causes a fault for the first `length_s` of every `period_s`."""
    is_over = threading.Event()

    def repeat() -> None:
        while not is_over.is_set():
            begin()
            is_over.wait(length_s)
            end()
            is_over.wait(period_s - length_s)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
