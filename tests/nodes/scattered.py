"""Measures how long a reassignment of scattered partitions stalls another topic.

    scattered.py THALWEG FOLDER [--partitions N] [--stall-max-ms MS]

Three nodes have a large topic and a small one. Single requests reorder every second partition of
the large one, remove a replica from each, and add it again. Then a node is stopped, and moves to it
are started, listed and cancelled. Meanwhile one record at a time is written to the small topic with
acks=all. For each phase the script prints the longest wait for a record. It needs only the standard
library. The times depend on the machine, so they fail the run only with --stall-max-ms.
"""

import argparse
import json
import multiprocessing
import signal
import socket
import struct
import time

from harness import POLL_S, TIMEOUT_S, Cluster, wait_for

PRODUCE, CREATE_TOPICS, ALTER_REASSIGNMENTS, LIST_REASSIGNMENTS = 0, 19, 45, 46
TIMEOUT_MS = struct.pack(">i", TIMEOUT_S * 1000)
#: How long a phase is observed after its end, and the idle cluster at the start.
OBSERVED_S = 2


class OneShard(Cluster):
    """With one shard each, all partitions of a node compete for one core."""

    mode = ("--dev", "--cores", "1")


class Connection:
    def __init__(self, address):
        host, port = address.split(":")
        self.socket = socket.create_connection((host, int(port)), TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.responses = self.socket.makefile("rb")

    def call(self, key, version, body):
        """Returns the response after its correlation id."""
        frame = struct.pack(">hhih", key, version, 0, 0) + body
        self.socket.sendall(struct.pack(">i", len(frame)) + frame)
        (length,) = struct.unpack(">i", self.responses.read(4))
        return self.responses.read(length)[4:]


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def compact(items):
    return varint(len(items) + 1) + b"".join(items)


def string(text):
    return struct.pack(">h", len(text)) + text.encode()


def broker_ids(nodes):
    return [struct.pack(">i", node * 1000) for node in nodes]


def create(connection, topic, partitions, nodes):
    replicas = struct.pack(">i", len(nodes)) + b"".join(broker_ids(nodes))
    lists = b"".join(struct.pack(">i", index) + replicas for index in range(partitions))
    counts = (-1, -1, partitions) if nodes else (partitions, 3, 0)
    body = (struct.pack(">i", 1) + string(topic) + struct.pack(">ihi", *counts)
            + (lists if nodes else b"") + struct.pack(">i", 0) + TIMEOUT_MS + b"\0")
    response = connection.call(CREATE_TOPICS, 4, body)
    assert response[10 + len(topic):][:2] == b"\0\0", response


def reassign(connection, partitions, nodes):
    """Gives these partitions the same replicas. None cancels their reassignments."""
    replicas = compact(broker_ids(nodes)) if nodes else b"\0"
    entries = [struct.pack(">i", index) + replicas + b"\0" for index in partitions]
    topic = b"\x06large" + compact(entries) + b"\0"
    response = connection.call(
        ALTER_REASSIGNMENTS, 0, b"\0" + TIMEOUT_MS + compact([topic]) + b"\0")
    results = compact([struct.pack(">i", index) + bytes(4) for index in partitions])
    assert response == bytes(8) + compact([b"\x06large" + results + b"\0"]) + b"\0", response[:200]


def is_reassigning(connection):
    response = connection.call(LIST_REASSIGNMENTS, 0, b"\0" + TIMEOUT_MS + b"\0\0")
    return response[8] > 1


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def write_forever(address, longest_wait):
    """Runs in a process of its own, so that building large requests does not delay it."""
    now = time.time_ns() // 1_000_000
    checked = struct.pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + b"\x0e\0\0\0\x01\x02x\0"
    batch = struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked
    body = (struct.pack(">hh", -1, -1) + TIMEOUT_MS + struct.pack(">i", 1) + string("small")
            + struct.pack(">iii", 1, 0, len(batch)) + batch)
    connection = Connection(address)
    while True:
        began, error = time.monotonic(), None
        while error != b"\0\0":
            error = connection.call(PRODUCE, 7, body)[19:21]
            longest_wait.value = max(longest_wait.value, time.monotonic() - began)
            time.sleep(0.005)


def peak_mib(process):
    with open(f"/proc/{process.pid}/status", encoding="ascii") as status:
        return next(int(line.split()[1]) >> 10 for line in status if line.startswith("VmHWM"))


def measure(cluster, partitions):
    """Runs all phases, and returns the longest wait in milliseconds."""
    admin, scattered = Connection(cluster.addresses[1]), range(0, partitions, 2)
    create(admin, "small", 1, [1, 2, 3])
    create(admin, "large", partitions, [])
    cluster.await_healthy()
    longest_wait, waits = multiprocessing.Value("d", 0.0), []
    writer = multiprocessing.Process(
        target=write_forever, args=(cluster.addresses[1], longest_wait), daemon=True)
    writer.start()

    def phase(name, action):
        longest_wait.value, began = 0.0, time.monotonic()
        action()
        seconds = time.monotonic() - began
        time.sleep(OBSERVED_S)
        cluster.assert_alive()
        assert writer.is_alive() and longest_wait.value > 0, "no record is answered"
        waits.append(round(longest_wait.value * 1000))
        print(json.dumps({"phase": name, "seconds": round(seconds, 1), "stall_ms": waits[-1],
                          "peak_mib": max(map(peak_mib, cluster.processes.values()))}), flush=True)

    def move(nodes):
        reassign(admin, scattered, nodes)
        wait_for("the moves end", lambda: not is_reassigning(admin), poll_s=5 * POLL_S)

    def check_listed():
        assert is_reassigning(admin)

    phase("idle", lambda: None)
    phase("reorder", lambda: move([3, 2, 1]))
    phase("remove a replica", lambda: move([1, 3]))
    phase("replace a replica", lambda: move([1, 2]))
    cluster.end([3], signal.SIGTERM)
    time.sleep(OBSERVED_S)
    phase("start", lambda: reassign(admin, scattered, [1, 3]))
    phase("list", check_listed)
    phase("cancel", lambda: move(None))
    writer.terminate()
    return max(waits)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("thalweg")
    parser.add_argument("folder")
    parser.add_argument("--partitions", type=int, default=140_000)
    parser.add_argument("--stall-max-ms", type=int)
    options = parser.parse_args()
    settings = ["--override", "auto.balance.enable=false"]
    with OneShard(options.thalweg, options.folder, 3, settings) as cluster:
        cluster.await_healthy()
        stall_ms = measure(cluster, options.partitions)
    assert options.stall_max_ms is None or stall_ms <= options.stall_max_ms, f"{stall_ms} ms"


if __name__ == "__main__":
    main()
