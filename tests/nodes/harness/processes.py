"""Starts servers with a log file, and finds ports for them."""

import contextlib
import random
import socket
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

Command = Sequence[str | Path]
Process = subprocess.Popen[bytes]

#: A TCP port is also free before its server starts and while it restarts. So, as in `thalweg run`,
#: the UDP port of the same number is its lock until this process ends. The other Python tests and
#: the shell steps skip a locked port.
port_locks: list[socket.socket] = []


def free_ports(count: int) -> list[int]:
    """Returns ports below the ephemeral range, so that no client takes that of a stopped node."""
    ports = []
    for port in range(random.SystemRandom().randrange(20_000, 30_000), 32_000):
        if reserve_port(port):
            ports.append(port)
        if len(ports) == count:
            return ports
    raise SystemExit(f"no {count} free ports")


def reserve_port(port: int) -> bool:
    """Takes the lock of `port`, unless the port is in use or locked."""
    lock = socket.socket(type=socket.SOCK_DGRAM)
    try:
        lock.bind(("127.0.0.1", port))
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        lock.close()
        return False
    port_locks.append(lock)
    return True


def free_port() -> int:
    return free_ports(1)[0]


def spawn(command: Command, log: str | Path, **options: Any) -> Process:
    """Starts a process that appends its output to `log`. The options are those of Popen."""
    with open(log, "ab") as file:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file,
                                **options)


@contextlib.contextmanager
def running(command: Command, log: str | Path, **options: Any) -> Iterator[Process]:
    """Starts a process as `spawn` does, and kills it at the end of the block."""
    process = spawn(command, log, **options)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def assert_running(name: str, process: Process) -> None:
    assert process.poll() is None, f"{name} ended by itself, with status {process.returncode}"
