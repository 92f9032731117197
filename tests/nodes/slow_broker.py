"""Behind a slow or distant broker, loadgen's requests grow as those of Apache's producer do.

    slow_broker.py THALWEG LOADGEN FOLDER

Both clients run `pipeline` with the same settings through a relay that delays Produce requests.
Behind 40 ms, the means of whole runs are compared. Behind 1 ms, every wait for a core is longer
than the delay and enlarges the requests, so the least disturbed part of each run is compared.
"""

import asyncio
import contextlib
import io
import json
import subprocess
import sys
import time
from typing import NamedTuple

from harness import SingleNode
from relay import HOST, Relays, deliver, receive

PRODUCE = 0
FETCH = 1
#: With few fetches, the consumers take little CPU time from the producers.
FETCH_DELAY_S = 0.05
RATE = 5_000
LOAD = ["--rate", str(RATE), "--producers", "1", "--partitions", "16", "--seconds", "3"]
RATE_SHARE_MIN = 0.9
RECORDS_APART_MAX = 0.25
#: The length of the least disturbed part of a run.
PART_REQUESTS = 50
#: A wrong model differs in every attempt.
ATTEMPTS = 5
RUN_TIMEOUT_S = 240


class Delay(NamedTuple):
    seconds: float
    #: Whether a request waits for the one before it, as in Kafka. On a network they overlap.
    is_serial: bool


SLOW = Delay(0.001, is_serial=True)
DISTANT = Delay(0.040, is_serial=False)


class Result(NamedTuple):
    rate: float
    records_per_request: float
    #: The records that became due per request, while the requests were most frequent.
    undisturbed: float

    def __str__(self):
        return (f"{self.rate:.0f} records/s, {self.records_per_request:.1f} per request "
                f"({self.undisturbed:.1f} undisturbed)")


class RequestRelay(Relays):
    """Delays requests by their API, and notes the times and partitions of Produce requests."""

    def __init__(self):
        super().__init__()
        self.delay = SLOW
        self.partition_counts = set()
        self.times = []

    async def serve(self, port, _delay_s, _streams, from_client, to_client):
        self.connections.add(asyncio.current_task())
        with contextlib.closing(to_client), contextlib.suppress(OSError):
            from_server, to_server = await asyncio.open_connection(HOST, port)
            with contextlib.closing(to_server):
                requests = asyncio.Queue()
                responses = asyncio.Queue()
                await asyncio.gather(
                    self.schedule(from_client, requests), deliver(requests, to_server, 0),
                    receive(from_server, responses, None), deliver(responses, to_client, 0))
        self.connections.remove(asyncio.current_task())

    async def schedule(self, reader, requests):
        """Queues each request with its due time, so that a late timer does not slow the relay."""
        due = 0
        with contextlib.suppress(OSError, asyncio.IncompleteReadError):
            while True:
                size = await reader.readexactly(4)
                request = await reader.readexactly(int.from_bytes(size, "big"))
                due = max(time.monotonic(), due if self.delay.is_serial else 0)
                api_key = int.from_bytes(request[:2], "big")
                if api_key == PRODUCE:
                    self.partition_counts.add(partition_count(request))
                    due += self.delay.seconds
                    self.times.append(due)
                elif api_key == FETCH:
                    due += FETCH_DELAY_S
                requests.put_nowait((due, size + request))
        requests.put_nowait((due, b""))


def partition_count(request):
    """Parses a Produce request that has one topic and no transactional id."""
    fields = io.BytesIO(request[2:])

    def number(size):
        return int.from_bytes(fields.read(size), "big", signed=True)

    version = number(2)
    number(4)  # The correlation id.
    fields.read(max(number(2), 0))  # The client id.
    if version < 9:
        fields.read(2 + 2 + 4 + 4)  # The transactional id, acks, timeout and number of topics.
        fields.read(number(2))
        return number(4)
    fields.read(1 + 1 + 2 + 4 + 1)  # The same after the header's tags. All varints have one byte.
    fields.read(16 if version >= 13 else number(1) - 1)
    return number(1) - 1


class Clients:
    """Runs either client through the relay."""

    def __init__(self, loadgen, relay, address):
        self.loadgen = loadgen
        self.relay = relay
        self.address = address

    def apache(self, *settings):
        return self.run("versus", "--preset", "pipeline-java", "--without-thalweg",
                        "--against", f"relayed={self.address}", "--kafka-warm-up", "0",
                        "--repeats", "1", "--warm-up", "3", *settings)

    def own(self, *settings):
        return self.run("run", "--preset", "pipeline", "--broker", self.address,
                        "--rate-tolerance", "100", "--warm-up", "0.3", *settings)

    def run(self, *words):
        self.relay.times.clear()
        self.relay.partition_counts.clear()
        done = subprocess.run([self.loadgen, *words, *LOAD, "--output", "json"], text=True,
                              capture_output=True, check=False, timeout=RUN_TIMEOUT_S)
        assert done.returncode == 0, f"{words}: {done.stderr}"
        [report] = json.loads(done.stdout)["reports"]
        assert report["ledger"]["holds"], report["ledger"]
        produced = report["produced"]
        times = sorted(self.relay.times)
        part_s = min(last - first for first, last in zip(times, times[PART_REQUESTS:]))
        return Result(produced["records_per_second"], produced["records"] / produced["requests"],
                      RATE * part_s / PART_REQUESTS)


def agrees(own, apache, delay):
    if delay == SLOW:
        apart = abs(own.undisturbed / apache.undisturbed - 1)
    else:
        apart = abs(own.records_per_request / apache.records_per_request - 1)
    return (apache.rate >= RATE_SHARE_MIN * RATE and own.rate >= RATE_SHARE_MIN * apache.rate
            and apart <= RECORDS_APART_MAX)


def check_agreement(clients, title, *settings):
    for _ in range(ATTEMPTS):
        apache = clients.apache(*settings)
        own = clients.own(*settings)
        print(f"{title}: Apache's producer {apache}; loadgen {own}", flush=True)
        if agrees(own, apache, clients.relay.delay):
            return
    raise AssertionError(f"{title}: loadgen does not behave like Apache's producer")


def check_other_batching(clients, relay):
    relay.delay = SLOW
    assert max(relay.partition_counts) > 1, relay.partition_counts
    single = clients.own("--batching", "librdkafka")
    print(f"--batching librdkafka: {single}")
    assert relay.partition_counts == {1}, relay.partition_counts
    assert single.records_per_request > 2, "the batches did not grow"

    # Two records are due within this linger, and the relay passes 1,000 requests a second.
    fixed = clients.own("--batching", "fixed", "--keys", "none", "--linger-ms", "0.5")
    print(f"--batching fixed: {fixed}")
    assert fixed.rate < 0.6 * RATE, "the relay does not limit requests that cannot grow"


@contextlib.contextmanager
def relayed_node(thalweg, folder):
    """Yields a node, the relay that it advertises, and the address of that relay."""
    # Without flushes, the delay is the relay's on any disk.
    node = SingleNode(thalweg, folder, ["--override", "log.flush.interval.messages=1000000000"])
    relay = RequestRelay()
    address = relay.add(int(node.addresses[1].rsplit(":", 1)[1]))
    node.options += ["--advertise", address]
    with node:
        node.await_ready()
        yield node, relay, address


def main(thalweg, loadgen, folder):
    with relayed_node(thalweg, folder) as (_, relay, address):
        clients = Clients(loadgen, relay, address)
        # Without a linger, only the slow responses can make the batches grow.
        for delay, linger_ms in [(SLOW, "0"), (DISTANT, "1")]:
            relay.delay = delay
            for keys in ["none", "uniform:10000"]:
                title = f"{delay.seconds * 1000:.0f} ms, keys {keys}"
                check_agreement(clients, title, "--keys", keys, "--linger-ms", linger_ms)
        check_other_batching(clients, relay)


if __name__ == "__main__":
    main(*sys.argv[1:])
