"""A broker with default settings is not killed in a small cgroup, and goes on serving.

    memory_cap.py THALWEG FOLDER [--mib N] [--stalled N] [--seed N]

First every kind of state is filled to its limit (`memory_state`). Then come consumers that read
slowly, TLS connections up to their limit, admin clients with large responses, producers that
pipeline large requests or fill their sockets, and highly compressed batches. Consumers and share
consumers then request a backlog of batches of three sizes and never read it, beside thousands
of idle connections. Meanwhile one client writes, and another reads the whole backlog. Socket
buffers count against the cap in both versions of cgroups. The script needs root, and exits with 77
if it cannot make a memory cgroup.
"""

import argparse
import contextlib
import math
import os
import random
import resource
import signal
import ssl
import struct
import subprocess
import sys
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import memory_state
from confluent_kafka import Consumer, Producer, TopicCollection, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from harness import POLL_S, TIMEOUT_S, assert_running, free_ports, running, wait_for
from raw_client import (
    Connection,
    array,
    batch,
    frame,
    number_at,
    produce_errors,
    produce_frame,
    string,
    zstd_batch,
)

MIB = 1 << 20
#: The smallest cap. The loads that fill a limit grow with the cap in multiples of this.
SMALL_MIB = 256
SKIPPED = 77
PARTITIONS = 20
#: The size and number of the records of each topic. Together they exceed the cap.
BACKLOG = {"small": (20_000, 2_000), "medium": (900_000, 240), "large": (6_000_000, 20)}
#: The stalled and the idle connections together, which nearly reach their limit.
CONNECTIONS = 4_400
API_VERSIONS = frame(18, 0, b"")
#: Slow consumers read this much ten times a second, for three times the timeout of a stall.
SLOW_BYTES, SLOW_S = 15_000, 6
MESSAGE_TOO_LARGE = 10
AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
SAMPLE_S = 0.005
#: Sockets fill at up to 500 MB/s, so that the reserve lasts while a busy machine delays the broker.
FILL_PAUSE_S = 0.000_25
WAVES = 8
#: The consumers of one wave arrive at once.
WAVE_PAUSE_S = 0.5


def cgroup_files(membership):
    """Returns the parent of a new cgroup, and its files for the limit, swap and the peak.

    In version 2, a cgroup with processes has no children with limits, so the parent is the root.

    >>> cgroup_files("0::/user.slice/session-1.scope")
    ('/sys/fs/cgroup', 'memory.max', 'memory.swap.max', 'memory.peak')
    >>> cgroup_files("4:memory:/box\\n0::/")[:2]
    ('/sys/fs/cgroup/memory/box', 'memory.limit_in_bytes')
    """
    for _, kinds, path in (line.split(":", 2) for line in membership.splitlines()):
        if "memory" in kinds.split(","):
            return (f"/sys/fs/cgroup/memory{path}", "memory.limit_in_bytes", "memory.swappiness",
                    "memory.max_usage_in_bytes")
    return "/sys/fs/cgroup", "memory.max", "memory.swap.max", "memory.peak"


@contextlib.contextmanager
def cgroup(mib):
    """Yields the folder of a new memory cgroup, and the name of the file with its peak usage."""
    parent, limit, swap, peak = cgroup_files(Path("/proc/self/cgroup").read_text())
    folder = Path(parent, f"thalweg-test-{os.getpid()}")
    try:
        try:
            folder.mkdir()
            # Only a cgroup with the memory controller has this file already.
            with open(folder / limit, "r+", encoding="ascii") as file:
                file.write(str(mib * MIB))
        except OSError as error:
            print(f"no memory cgroup: {error}")
            sys.exit(SKIPPED)
        # Swap would hide an excess. A kernel without swap lacks the file.
        with contextlib.suppress(OSError):
            (folder / swap).write_text("0")
        # Version 1 counts socket buffers once they have a limit. This one is never reached.
        with contextlib.suppress(OSError):
            (folder / "memory.kmem.tcp.limit_in_bytes").write_text(str(2 * mib * MIB))
        yield folder, peak
    finally:
        with contextlib.suppress(OSError):
            folder.rmdir()


class Peak:
    """The peak usage of a cgroup, with its socket buffers.

    Version 1 counts these apart and kills no process for them, so a thread samples the sum.
    """

    def __init__(self, path):
        self.path, self.sampled = path, 0
        threading.Thread(target=self.sample, daemon=True).start()

    def sample(self):
        paths = [self.path.with_name(f"memory.{it}usage_in_bytes") for it in ("", "kmem.tcp.")]
        # The files are missing in version 2, and after the cgroup is removed.
        with contextlib.suppress(OSError):
            while True:
                stat = self.path.with_name("memory.stat").read_text().split()
                reclaimable = int(stat[stat.index("inactive_file") + 1])
                used = sum(int(it.read_text()) for it in paths) - reclaimable
                self.sampled = max(self.sampled, used)
                time.sleep(SAMPLE_S)

    def mib(self):
        # Before Linux 5.19, a cgroup of version 2 does not keep its peak.
        return (self.sampled or self.path.exists() and int(self.path.read_text())) // MIB


@contextlib.contextmanager
def broker(options, group, name, *flags):
    """Yields the process of a broker in the cgroup `group`."""
    command = ["sh", "-c", f'echo $$ >{group}/cgroup.procs && exec "$@"', "sh", options.thalweg,
               "serve", "--data-dir", f"{options.folder}/{name}", "--allow-buffered", *flags]
    log = Path(options.folder, f"{name}.log")
    log.unlink(missing_ok=True)
    with running(command, log) as process:
        yield process


def metric(port, name):
    """The sum of a metric's samples."""
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as page:
        lines = page.read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(name + "{"))


def write(config, topic, size, count):
    """Writes each record as a batch of its own, and checks that all are acknowledged."""
    producer = Producer({**config, "batch.num.messages": 1, "message.max.bytes": 8 * MIB,
                         "queue.buffering.max.kbytes": MIB})
    value, errors = os.urandom(size), []
    for number in range(count):
        producer.produce(topic, value, partition=number % PARTITIONS,
                         on_delivery=lambda error, _: errors.append(error))
    producer.flush(TIMEOUT_S)
    assert errors == [None] * count, f"{topic}: {len(errors)} of {count}, {set(map(str, errors))}"


def read_backlog(config):
    consumer = Consumer({**config, "group.id": "unused", "enable.auto.commit": False,
                         "fetch.queue.backoff.ms": 10})
    consumer.assign([TopicPartition(topic, it, 0) for topic in BACKLOG for it in range(PARTITIONS)])
    left = sum(size * count for size, count in BACKLOG.values())
    deadline = time.monotonic() + TIMEOUT_S
    while left > 0 and time.monotonic() < deadline:
        left -= sum(len(it) for it in consumer.consume(100, POLL_S) if not it.error())
    consumer.close()
    assert left == 0, f"{left} bytes of the backlog were not read"


def fetch_frame(rng, topics=tuple(BACKLOG)):
    """A Fetch of version 4 for 50 MiB of a random topic, from random offsets."""
    topic = rng.choice(topics)
    end = BACKLOG[topic][1] // PARTITIONS
    body = struct.pack(">hhih", 1, 4, 0, -1)
    body += struct.pack(">iiiib", -1, rng.choice([0, 500, 600_000]), 1, 50 * MIB, 0)
    body += struct.pack(">ih", 1, len(topic)) + topic.encode() + struct.pack(">i", PARTITIONS)
    for partition in rng.sample(range(PARTITIONS), PARTITIONS):
        body += struct.pack(">iqi", partition, rng.randrange(end), rng.choice([MIB, 50 * MIB]))
    return struct.pack(">i", len(body)) + body


class Load:
    """The phases of the load on one broker."""

    def __init__(self, options, process, ports, pool):
        self.options, self.process, self.pool = options, process, pool
        self.port, self.tls_port, self.metrics = ports
        self.rng = random.Random(options.seed)
        self.config = {"bootstrap.servers": f"127.0.0.1:{self.port}", "log_level": 0}
        self.tls = ssl.create_default_context(cafile=f"{options.folder}/certificate.pem")
        self.medium_id = None
        self.scale = math.ceil(options.mib / SMALL_MIB)

    def metric(self, name):
        return metric(self.metrics, f"thalweg_{name}")

    def until(self, what, condition):
        def holds():
            assert_running("the broker", self.process)
            return condition()
        wait_for(what, holds, retried=(OSError,))

    def complete(self, what, jobs):
        self.until(what, lambda: all(job.done() for job in jobs))
        return [job.result() for job in jobs]

    @contextlib.contextmanager
    def sockets(self):
        """Yields a stack for connections, and afterwards waits until the broker has closed them."""
        with contextlib.ExitStack() as sockets:
            yield sockets
        # The waiting fetches stay, and librdkafka closes its connections when it likes.
        left = memory_state.WAITING_FETCHES * self.scale + 20
        self.until("closes", lambda: self.metric("connections") <= left)

    def write_backlog(self):
        self.until("its start", lambda: self.metric("memory_budget_bytes") > 0)
        assert self.metric("memory_budget_bytes") == self.options.mib * MIB
        admin, large = AdminClient(self.config), {"max.message.bytes": str(7 * MIB)}
        topics = [NewTopic(it, PARTITIONS, config=large if it == "large" else {})
                  for it in [*BACKLOG, "live"]]
        wide = (memory_state.WIDE, memory_state.EMPTY)
        topics += [NewTopic(it, memory_state.WIDTH) for it in wide]
        topics.append(NewTopic("lz4", 4, config={"compression.type": "lz4"}))
        for created in admin.create_topics(topics).values():
            created.result(TIMEOUT_S)
        medium = admin.describe_topics(TopicCollection(["medium"]))["medium"].result(TIMEOUT_S)
        self.medium_id = struct.pack(">qq", medium.topic_id.get_most_significant_bits(),
                                     medium.topic_id.get_least_significant_bits())
        jobs = [self.pool.submit(write, self.config, it, *BACKLOG[it]) for it in BACKLOG]
        self.complete("the backlog", jobs)

    def fill_state(self):
        """Checks that each kind of state has a limit, which a small application does not reach."""
        def check(name, accepted, least):
            print(f"  {name}: {accepted}", flush=True)
            assert accepted >= least, name

        with Connection(self.port) as connection:
            memory_state.prepare(connection)
            for fill, least in [
                (memory_state.share_groups, 100),
                (memory_state.groups, 1_500),
                (memory_state.group_configs, 4_000),
                (memory_state.offsets, 8_000),
                (memory_state.members, 1_000),
                (memory_state.transactional_ids, 5_000),
                (memory_state.acls, 12_000),
                (memory_state.producer_states, 100_000),
                (memory_state.fetch_session_partitions, 3_000),
            ]:
                check(fill.__name__, fill(connection), least)
            check("further partitions", memory_state.partitions(connection, self.rng), 1_000)
        log = Path(self.options.folder, "capped.log")
        for subject in ["share group or member", "group, member or offset", "transactional id",
                        "idempotent producer", "topic or partition", "user, ACL or quota"]:
            line = f"a new {subject} is refused"
            self.until(line, lambda line=line: line in log.read_text())
        with self.sockets() as sockets:
            accepted = memory_state.share_session_partitions(self.port, sockets, self.medium_id)
            check("share_session_partitions", accepted, 1_000)

    def read_slowly(self):
        """Checks that consumers that keep reading stay connected while other fetches wait."""
        def read(request):
            end = time.monotonic() + SLOW_S
            with Connection(self.port) as connection:
                while time.monotonic() < end:
                    connection.socket.sendall(request)
                    left = number_at(connection.read(4), 0, ">i")
                    while left and time.monotonic() < end:
                        left -= len(connection.read(min(left, SLOW_BYTES)))
                        time.sleep(0.1)

        requests = [fetch_frame(self.rng, ["medium"]) for _ in range(100 * self.scale)]
        with self.sockets(), ThreadPoolExecutor(len(requests)) as pool:
            self.complete("slow consumers", [pool.submit(read, it) for it in requests])
        assert self.metric("fetch_memory_timeouts_total") > 0, "memory was never short"
        assert self.metric("connections_stalled_total") == 0

    def fill_tls(self):
        """Checks that unfinished handshakes lock nobody out, and that TLS has a limit."""
        def connect(_):
            with contextlib.suppress(ConnectionError, ssl.SSLError):
                connection = Connection(self.tls_port, self.tls, 1 << 14)
                # The handshake ends later for the broker, which may close it until then.
                connection.call(API_VERSIONS)
                return connection
            return None

        unfinished = struct.pack(">BHH", 22, 0x301, 16_000) + bytes(15_000)
        request = produce_frame("live", [0], batch(os.urandom(40_000)))
        with self.sockets() as sockets:
            for _ in range(1_000 * self.scale):
                with contextlib.suppress(ConnectionError):
                    sockets.enter_context(Connection(self.tls_port)).socket.sendall(unfinished)
            self.until("a TLS client beside unfinished handshakes",
                       lambda: sockets.enter_context(Connection(self.tls_port, self.tls)))
        with self.sockets() as sockets, ThreadPoolExecutor(16) as few:
            tried = 500 * self.scale
            # A refused handshake can leave its error in OpenSSL's queue for the thread, and Python
            # then raises it at the next read of any connection. So these threads do nothing else.
            with ThreadPoolExecutor(16) as once:
                opened = [sockets.enter_context(it) for it in once.map(connect, range(tried)) if it]
            print(f"  TLS connections: {len(opened)}", flush=True)
            assert 0.4 * tried <= len(opened) < tried
            for response in few.map(lambda it: it.call(request), opened):
                assert produce_errors(response) == [0]
            timeouts = self.metric("fetch_memory_timeouts_total")
            for connection in opened:
                connection.socket.sendall(fetch_frame(self.rng))
            self.until("a lack of memory for TLS consumers",
                       lambda: self.metric("fetch_memory_timeouts_total") > timeouts)

    def call(self, request):
        with Connection(self.port) as connection:
            return connection.call(request)

    def describe(self):
        """Checks that large responses wait, and that unread ones delay no small request."""
        resources = array(b"\2" + string(f"t{it:05}") + b"\xff" * 4 for it in range(300))
        configs = frame(32, 3, resources + b"\1\1")
        all_topics = frame(3, 1, b"\xff" * 4)
        jobs = [self.pool.submit(lambda: len(self.call(configs))) for _ in range(100)]
        assert min(self.complete("DescribeConfigs", jobs)) > MIB
        closed = self.metric("connections_stalled_total")
        with self.sockets() as sockets:
            for requests in [all_topics * 80, configs] * 60 * self.scale:
                sockets.enter_context(Connection(self.port, None, 1 << 14)).socket.sendall(requests)
            self.call(frame(3, 1, array([string("live")])))
            assert produce_errors(self.call(produce_frame("live", [0], batch(b"x")))) == [0]
            self.until("the closing of admin clients that do not read",
                       lambda: self.metric("connections_stalled_total") > closed)

    def await_resets(self):
        log = Path(self.options.folder, "capped.log")
        self.until("resets", lambda: "socket buffers are full" in log.read_text())

    def pipeline(self):
        """Checks that producers with several large requests in flight wait for memory."""
        def produce(connection):
            try:
                connection.call(API_VERSIONS)
                responses = connection.call_all([request] * 3)
            except ConnectionError:
                # With all state at its limits, the socket buffers may not fit.
                self.await_resets()
                with Connection(self.port) as again:
                    return produce(again)
            return [produce_errors(it) for it in responses]

        request = produce_frame("live", [0], batch(os.urandom(900_000)))
        with self.sockets() as sockets, ThreadPoolExecutor(300) as pool:
            opened = [sockets.enter_context(Connection(self.port)) for _ in range(300)]
            for errors in self.complete("producers", [pool.submit(produce, it) for it in opened]):
                assert errors == [[0]] * 3

    def fill_sockets(self):
        """Checks that producers are reset if their waiting requests would exceed the cap."""
        start = produce_frame("live", [0], batch(os.urandom(900_000)))[:200_000]
        with self.sockets() as sockets:
            count = 3_000 * (self.options.mib // SMALL_MIB)
            quiet, *opened = [sockets.enter_context(Connection(self.port)) for _ in range(count)]
            for connection in [quiet, *opened]:
                connection.call(API_VERSIONS)
            for connection in opened:
                connection.socket.send(start)
                time.sleep(FILL_PAUSE_S)
            self.await_resets()
            assert produce_errors(quiet.call(produce_frame("live", [0], batch(b"x")))) == [0]

    def decompress(self):
        """Checks that batches are recompressed only if their records fit into the memory."""
        for mib, error in [(3, 0), (60, MESSAGE_TOO_LARGE)]:
            request = produce_frame("lz4", range(4), zstd_batch(mib * MIB))
            jobs = [self.pool.submit(self.call, request) for _ in range(16)]
            for response in self.complete("recompression", jobs):
                assert produce_errors(response) == [error] * 4

    def open_stalled(self, sockets, number):
        """Opens a connection that fetches and does not read. Some use TLS or a share group."""
        port, tls = (self.tls_port, self.tls) if number % 200 == 0 else (self.port, None)
        if self.rng.random() < 0.2:
            partitions = self.rng.sample(range(PARTITIONS), 2)
            frames = memory_state.share_fetch_frame(f"m{number}", self.medium_id, partitions, 500)
        else:
            frames = fetch_frame(self.rng) * self.rng.choice([1, 1, 3])
        sockets.enter_context(Connection(port, tls, 1 << 14)).socket.sendall(frames)

    def stall(self):
        timeouts, stalled = self.metric("fetch_memory_timeouts_total"), self.options.stalled
        with self.sockets() as sockets:
            for _ in range(CONNECTIONS * (self.options.mib // SMALL_MIB) - stalled):
                sockets.enter_context(Connection(self.port)).socket.sendall(API_VERSIONS)
            jobs = [self.pool.submit(read_backlog, self.config)]
            for wave in range(WAVES):
                jobs.append(self.pool.submit(write, self.config, "live", 900_000, 20))
                for number in range(wave, stalled, WAVES):
                    self.open_stalled(sockets, number)
                time.sleep(WAVE_PAUSE_S)
            self.complete("the clients beside stalled consumers", jobs)
            assert self.metric("fetch_memory_timeouts_total") > timeouts, "memory was never short"

    def run(self, peak):
        def run_phase(phase):
            began = time.monotonic()
            phase()
            took = time.monotonic() - began
            print(f"{phase.__name__}: {took:.0f} s, peak {peak.mib()} MiB", flush=True)
            assert peak.sampled < self.options.mib * MIB, "version 2 would have killed the broker"

        run_phase(self.write_backlog)
        run_phase(self.fill_state)
        with contextlib.ExitStack() as sockets:
            memory_state.fill_waiting_fetches(self.port, sockets, self.scale)
            for phase in (self.read_slowly, self.fill_tls, self.describe, self.pipeline,
                          self.fill_sockets, self.decompress, self.stall):
                run_phase(phase)
        self.until("the release of all responses",
                   lambda: self.metric("response_memory_bytes") == 0)


def write_config(folder, port, tls_port):
    """Returns a file that sets nothing but two listeners, one with TLS, and an authorizer."""
    key, certificate = f"{folder}/key.pem", f"{folder}/certificate.pem"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt",
                    "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=broker", "-addext",
                    "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate],
                   check=True, capture_output=True)
    path = Path(folder, "server.properties")
    path.write_text(f"listeners=PLAINTEXT://127.0.0.1:{port},SSL://127.0.0.1:{tls_port}\n"
                    f"ssl.key.location={key}\nssl.certificate.location={certificate}\n"
                    f"authorizer.class.name={AUTHORIZER}\nsuper.users=User:ANONYMOUS\n")
    return path


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("thalweg")
    parser.add_argument("folder")
    for name, default in [("--mib", SMALL_MIB), ("--stalled", 400), ("--seed", 1)]:
        parser.add_argument(name, type=int, default=default)
    options = parser.parse_args()
    print(f"seed {options.seed}", flush=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    port, tls_port, metrics, console = free_ports(4)
    flags = ["--config", write_config(options.folder, port, tls_port),
             "--console", f"127.0.0.1:{console}", "--metrics", f"127.0.0.1:{metrics}"]

    with cgroup(128) as (group, _), broker(options, group, "refused", *flags) as process:
        assert process.wait(TIMEOUT_S) == os.EX_UNAVAILABLE
        assert "at least 160" in Path(options.folder, "refused.log").read_text()
    with (ThreadPoolExecutor(100) as pool, cgroup(options.mib) as (group, peak),
          broker(options, group, "capped", *flags) as process):
        Load(options, process, (port, tls_port, metrics), pool).run(Peak(group / peak))


if __name__ == "__main__":
    main()
