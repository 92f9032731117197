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

#: A port that was returned before may be free only because its server has not started yet.
returned_ports: set[int] = set()


def free_ports(count: int) -> list[int]:
    """Returns ports below the ephemeral range, so that no client takes that of a stopped node."""
    ports = []
    for port in range(random.SystemRandom().randrange(20_000, 30_000), 32_000):
        if port in returned_ports:
            continue
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            ports.append(port)
        if len(ports) == count:
            returned_ports.update(ports)
            return ports
    raise SystemExit(f"no {count} free ports")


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
