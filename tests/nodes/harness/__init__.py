"""Starts real nodes and waits for conditions, for all Python tests.

It needs only Python's library. The scripts in tests/clients import it through a symbolic link.
"""

from .loopback import Cluster, SingleNode
from .processes import assert_running, free_port, free_ports, running, spawn
from .waiting import POLL_S, TIMEOUT_S, wait_for

__all__ = [
    "POLL_S",
    "TIMEOUT_S",
    "Cluster",
    "SingleNode",
    "assert_running",
    "free_port",
    "free_ports",
    "running",
    "spawn",
    "wait_for",
]
