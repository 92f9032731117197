"""Java and librdkafka consumers of one KIP-848 group, behind a proxy that loses responses.

    python late_heartbeats.py THALWEG FOLDER CLASSPATH

The first response with each new assignment comes after the client's timeout, or its connection is
closed instead. Each partition must still get exactly one reader, in the members' own view. The
repeated assignments must cause no additional heartbeats, and must end.
"""

import contextlib
import itertools
import json
import signal
import socket
import subprocess
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass

from confluent_kafka import Consumer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewPartitions
from harness import SingleNode, wait_for

HOST, TOPIC = "127.0.0.1", "orders"
HEARTBEAT_API_KEY = (68).to_bytes(2)
NO_ASSIGNMENT = 0xFF
#: librdkafka waits for a response for one heartbeat interval, and checks that once a second. The
#: Java members wait for 2 s.
INTERVAL_S, DELAY_S = 0.5, 2.5
#: Far below the rebalance timeout, after which the coordinator would end a stall by fencing.
SETTLE_S = 30
OBSERVED_HEARTBEATS = 6


@dataclass(frozen=True)
class Response:
    """A successful heartbeat response. `assignment` is in its wire format."""

    member: bytes
    assignment: bytes | None


def parse_heartbeat(frame: bytes) -> Response | None:
    """Returns None for an error. Without one, the message is null, and the member id is short."""
    error_code_at, member_id_at, epoch_and_interval_bytes = 9, 12, 8
    if any(frame[error_code_at:error_code_at + 2]):
        return None
    end = member_id_at + frame[member_id_at]
    assignment = frame[end + epoch_and_interval_bytes:]
    return Response(frame[member_id_at:end], None if assignment[0] == NO_ASSIGNMENT else assignment)


def frames(source: socket.socket) -> Iterator[bytes]:
    with source.makefile("rb") as file:
        while len(size := file.read(4)) == 4:
            yield file.read(int.from_bytes(size))


class Proxy:
    """Forwards the connections to one broker, in threads that end with the process."""

    def __init__(self) -> None:
        self.server = socket.create_server((HOST, 0))
        self.address = f"{HOST}:{self.server.getsockname()[1]}"
        self.responses: list[Response] = []
        self.assignments: dict[bytes, bytes] = {}
        self.next_fault = itertools.cycle(["late", "late", "closed"])
        self.faults: list[str] = []
        self.is_lossy = True

    def start(self, port: int) -> None:
        threading.Thread(target=self.accept, args=[port], daemon=True).start()

    def accept(self, port: int) -> None:
        while True:
            client, _ = self.server.accept()
            threading.Thread(target=self.serve, args=[client, port], daemon=True).start()

    def serve(self, client: socket.socket, port: int) -> None:
        """Forwards one request at a time, as Kafka handles them."""
        with contextlib.suppress(OSError), client, socket.create_connection((HOST, port)) as broker:
            responses = frames(broker)
            for request in frames(client):
                broker.sendall(len(request).to_bytes(4) + request)
                if not (response := next(responses, None)):
                    return
                fault = self.fault_for(response) if request.startswith(HEARTBEAT_API_KEY) else None
                if fault == "closed":
                    return
                if fault == "late":
                    time.sleep(DELAY_S)
                client.sendall(len(response).to_bytes(4) + response)

    def fault_for(self, frame: bytes) -> str | None:
        if not (response := parse_heartbeat(frame)):
            return None
        self.responses.append(response)
        if not response.assignment or response.assignment == self.assignments.get(response.member):
            return None
        self.assignments[response.member] = response.assignment
        if not self.is_lossy:
            return None
        self.faults.append(fault := next(self.next_fault))
        return fault

    def responses_since(self, start: int) -> list[list[Response]]:
        """Returns the responses to each member, from this index on."""
        by_member = defaultdict(list)
        for response in self.responses[start:]:
            by_member[response.member].append(response)
        return list(by_member.values())


class Group:
    """The members of both clients. They apply an assignment only while they are polled."""

    def __init__(self, proxy: Proxy, java: subprocess.Popen[str]) -> None:
        self.proxy, self.java = proxy, java
        self.consumers: list[Consumer] = []
        self.partitions = 12

    def close(self) -> None:
        self.java.kill()
        for consumer in self.consumers:
            consumer.close()

    def tell_java(self, command: str) -> list[list[int]]:
        assert self.java.stdin and self.java.stdout
        print(command, file=self.java.stdin, flush=True)
        return list(json.loads(self.java.stdout.readline()))

    def join_librdkafka(self) -> None:
        consumer = Consumer({"bootstrap.servers": self.proxy.address, "group.id": TOPIC,
                             "group.protocol": "consumer", "log_level": 0})
        consumer.subscribe([TOPIC], on_assign=lambda *_: None, on_revoke=lambda *_: None)
        self.consumers.append(consumer)

    def poll(self) -> list[list[int]]:
        """Returns the partitions of each member."""
        for consumer in self.consumers:
            consumer.poll(0.02)
        owned = [[it.partition for it in consumer.assignment()] for consumer in self.consumers]
        return owned + self.tell_java("poll")

    def is_even(self) -> bool:
        owned = self.poll()
        has_one_reader_each = sorted(itertools.chain(*owned)) == list(range(self.partitions))
        return has_one_reader_each and max(map(len, owned)) - min(map(len, owned)) <= 1

    def settle(self, after: str) -> None:
        began = time.monotonic()
        wait_for(f"each partition has one reader after {after}", self.is_even,
                 timeout_s=SETTLE_S, describe=self.poll)
        print(f"after {after}: {self.poll()} in {time.monotonic() - began:.1f} s", flush=True)


def check_lost_responses(group: Group, node: SingleNode) -> None:
    group.join_librdkafka()
    group.tell_java("join")
    group.settle("the start")
    group.join_librdkafka()
    group.settle("a join of librdkafka")

    faults = len(group.proxy.faults)
    group.tell_java("join")
    wait_for("a revocation is lost", lambda: group.poll() and len(group.proxy.faults) > faults + 1,
             timeout_s=SETTLE_S)
    node.end([1], signal.SIGKILL)
    node.start(1)
    group.settle("a join of Java and a restart")

    group.tell_java("leave")
    group.settle("a leave")
    assert {"late", "closed"} <= set(group.proxy.faults), group.proxy.faults


def check_repetitions(group: Group, node: SingleNode) -> None:
    """Adds partitions while no member polls, so that none confirms its assignment."""
    proxy, members = group.proxy, len(group.poll())

    def count_members(start: int, has_assignment: bool) -> int:
        lasts = [it[-OBSERVED_HEARTBEATS:] for it in proxy.responses_since(start)]
        kinds = [[bool(response.assignment) for response in last] for last in lasts]
        return kinds.count([has_assignment] * OBSERVED_HEARTBEATS)

    proxy.is_lossy = False
    start, began = len(proxy.responses), time.monotonic()
    group.partitions *= 2
    admin = AdminClient({"bootstrap.servers": node.servers})
    admin.create_partitions([NewPartitions(TOPIC, group.partitions)])[TOPIC].result(SETTLE_S)
    wait_for("the assignments are repeated", lambda: count_members(start, True) == members,
             timeout_s=SETTLE_S, describe=lambda: proxy.responses_since(start))
    group.settle("new partitions")
    wait_for("the repetitions end", lambda: group.poll() and count_members(start, False) == members,
             timeout_s=SETTLE_S, describe=lambda: proxy.responses_since(start))

    intervals = (time.monotonic() - began) / INTERVAL_S
    heartbeats = [len(it) for it in proxy.responses_since(start)]
    print(f"{len(proxy.faults)} faults; {heartbeats} heartbeats in {intervals:.0f} intervals")
    # Each reconciliation is acknowledged at once, by an additional heartbeat.
    assert max(heartbeats) <= intervals + OBSERVED_HEARTBEATS, "there is a heartbeat storm"


def main(thalweg: str, folder: str, classpath: str) -> None:
    proxy = Proxy()
    options = [f"--override=advertised.listeners=PLAINTEXT://{proxy.address}",
               f"--override=group.consumer.heartbeat.interval.ms={INTERVAL_S * 1000:.0f}"]
    command = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-cp", classpath, "Owners",
               proxy.address, TOPIC]
    with SingleNode(thalweg, folder, options) as node, contextlib.ExitStack() as stack:
        proxy.start(int(node.servers.split(":")[1]))
        java = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        group = stack.enter_context(contextlib.closing(Group(proxy, java)))
        node.await_ready()
        node.run("topic", "create", TOPIC, "--partitions", group.partitions)

        check_lost_responses(group, node)
        check_repetitions(group, node)


if __name__ == "__main__":
    main(*sys.argv[1:])
