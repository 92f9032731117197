"""Measures moves of replicas: their rate beside Apache Kafka, and the cost of automatic balancing.

    beside_moves.py THALWEG LOADGEN FOLDER [--only PART] [--rounds N] [--small]

rate: each broker has four nodes, and a topic with three replicas on three of them. In each round a
reassignment without a throttle replaces one node by the fourth; the brokers alternate. Both read
from the disk. Thalweg flushes what it copies, and Kafka does not, so its rate is also given with
the time of a `sync`. The device is measured before and after, and the better result is used.

balancing: in each round a fourth node joins a new cluster of three, with default settings, while
librdkafka produces at a fixed rate. The latency during the moves is compared with that before.

All nodes and clients share this machine's cores and the disk of FOLDER.
"""

import argparse
import contextlib
import glob
import json
import multiprocessing
import os
import statistics
import subprocess
import tempfile
import time
from collections import Counter
from types import SimpleNamespace

from clients import QUIET
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from harness import POLL_S, TIMEOUT_S, free_ports, wait_for
from kafka import KafkaAdminClient, TopicPartition
from resizing import ResizedCluster, broker_id

TOPIC, PARTITIONS, RECORD_BYTES = "moved", 48, 1_000
FULL = SimpleNamespace(moved_mb=1_000, balanced_mb=400, quiet_s=8, probe_s=0.2)
SMALL = SimpleNamespace(moved_mb=20, balanced_mb=20, quiet_s=1, probe_s=0.01)
RECORDS_PER_S = 2_000
BROKER_IDS = [broker_id(node) for node in (1, 2, 3, 4)]
NO_BALANCING = ["--override", "auto.balance.enable=false"]


class Thalweg(ResizedCluster):
    """One unpinned shard on each node, as in `loadgen versus --nodes`, and a small cache."""

    mode = ("--cores", "8", "--shards", "1", "--cache-bytes", "64MiB")


@contextlib.contextmanager
def kafka_cluster(loadgen, folder):
    """Starts four brokers, of which the first is the controller too. Yields their addresses."""
    controller, *ports = free_ports(1 + len(BROKER_IDS))
    processes = []
    try:
        for node, port in zip(BROKER_IDS, ports):
            settings = [f"controller.quorum.voters={BROKER_IDS[0]}@127.0.0.1:{controller}",
                        "log.segment.delete.delay.ms=100"]
            listeners = f"listeners=PLAINTEXT://127.0.0.1:{port}"
            settings += (["process.roles=broker", listeners] if processes
                         else [f"{listeners},CONTROLLER://127.0.0.1:{controller}"])
            processes.append(subprocess.Popen(
                [loadgen, "kafka", "start", "--data-dir", f"{folder}/{node}", "--heap", "1g",
                 "--node-id", str(node), "--port", str(port),
                 *(word for it in settings for word in ("--set", it))],
                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True))
        for process in processes:
            assert process.stdout.readline().startswith("ready"), "Kafka has not started"
        yield ",".join(f"127.0.0.1:{port}" for port in ports)
    finally:
        for process in processes:
            process.terminate()
            process.wait()


class Topic(contextlib.AbstractContextManager):
    """A topic of `megabytes`, evenly spread over the first three nodes of either broker."""

    def __init__(self, servers, loadgen, megabytes):
        self.client = AdminClient({"bootstrap.servers": servers, "log_level": QUIET})
        self.lists = [[BROKER_IDS[(partition + it) % 3] for it in range(3)]
                      for partition in range(PARTITIONS)]
        topic = NewTopic(TOPIC, PARTITIONS, replica_assignment=self.lists)
        self.client.create_topics([topic])[TOPIC].result(TIMEOUT_S)
        filled = subprocess.run(
            [loadgen, "run", "--workload", "produce", "--broker", servers, "--topic", TOPIC,
             "--keep-topic", "--partitions", str(PARTITIONS), "--replicas", "3", "--warm-up", "0",
             "--records", str(megabytes * 10**6 // RECORD_BYTES), "--batch-bytes", "64k",
             "--record-bytes", str(RECORD_BYTES), "--no-limits"],
            capture_output=True, text=True, check=False)
        assert filled.returncode == 0, filled.stdout + filled.stderr
        self.admin = KafkaAdminClient(bootstrap_servers=servers)

    def __exit__(self, *_):
        self.admin.close()

    def bytes_on(self, node):
        [response] = self.admin.describe_log_dirs({TOPIC: list(range(PARTITIONS))}, [node])
        return sum(partition["partition_size"] for directory in response["log_dirs"]
                   for topic in directory["topics"] for partition in topic["partitions"])

    def metadata(self):
        return self.client.list_topics(TOPIC, TIMEOUT_S)

    def partitions(self):
        return self.metadata().topics[TOPIC].partitions.values()

    def replace_a_node(self):
        """Moves the replicas of one node to the unused one. Returns megabytes and seconds."""
        [new] = set(BROKER_IDS) - set(self.lists[0])
        old = BROKER_IDS[(BROKER_IDS.index(new) + 1) % len(BROKER_IDS)]
        self.lists = [[new if it == old else it for it in nodes] for nodes in self.lists]
        plan = {TopicPartition(TOPIC, it): nodes for it, nodes in enumerate(self.lists)}
        size = self.bytes_on(old)

        began = time.monotonic()
        errors = self.admin.alter_partition_reassignments(plan)
        assert errors == dict.fromkeys(plan), errors
        # The metadata is asked, because an empty list of reassignments may be an outdated one.
        wait_for("the reassignment completes",
                 lambda: all(new in it.isrs and old not in it.replicas for it in self.partitions()),
                 poll_s=0.05)
        seconds = time.monotonic() - began

        assert self.bytes_on(new) == size > 0, f"{self.bytes_on(new)} of {size} bytes arrived"
        return size / 1e6, seconds


def drop_page_cache(kafka_folder):
    os.sync()
    for path in glob.glob(f"{kafka_folder}/*/data/*/*.log"):
        with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def device_limits(options):
    """Returns the best rates of flushed writes and of direct reads, in MB/s."""
    os.sync()
    with tempfile.NamedTemporaryFile(dir=options.folder) as file:
        subprocess.run([options.loadgen, "limits", "--dir", options.folder, "--json", file.name,
                        "--seconds-each", str(options.size.probe_s)],
                       check=True, stdout=subprocess.DEVNULL)
        limits = json.load(file)
    return limits["flushed"]["best_mb_s"], max(it["mb_s"] for it in limits["reads"])


def show(what, values, digits, target=""):
    """Prints the median of the rounds, and their range."""
    low, median, high = (f"{it(values):.{digits}f}" for it in (min, statistics.median, max))
    print(f"{what:46}{median:>8} {f'({low} to {high})':20} {target}".rstrip(), flush=True)


def measure_rate(options):
    def rates(topic):
        drop_page_cache(kafka_folder)
        megabytes, seconds = topic.replace_a_node()
        ended = time.monotonic()
        os.sync()
        return megabytes / seconds, megabytes / (seconds + time.monotonic() - ended)

    with contextlib.ExitStack() as stack:
        folder, kafka_folder = (stack.enter_context(tempfile.TemporaryDirectory(dir=options.folder))
                                for _ in range(2))
        before = device_limits(options)
        kafka = stack.enter_context(kafka_cluster(options.loadgen, kafka_folder))
        cluster = stack.enter_context(Thalweg(options.thalweg, folder, 4, NO_BALANCING))
        cluster.await_check()
        topics = [stack.enter_context(Topic(servers, options.loadgen, options.size.moved_mb))
                  for servers in (cluster.members(), kafka)]
        # The first round only warms up.
        rounds = [[rates(topic) for topic in topics] for _ in range(1 + options.rounds)][1:]
        writes, reads = map(max, before, device_limits(options))

    print(f"A reassignment of {options.size.moved_mb} MB in {PARTITIONS} partitions. The device: "
          f"{writes:.0f} MB/s of flushed writes, or {reads:.0f} MB/s of reads")
    ours = [it[0][0] for it in rounds]
    show("Thalweg, MB/s", ours, 0)
    for column, name in enumerate(["Kafka", "Kafka with a sync"]):
        theirs = [it[1][column] for it in rounds]
        show(f"{name}, MB/s", theirs, 0)
        show(f"Thalweg / {name}", [one / other for one, other in zip(ours, theirs)], 2,
             "" if column else "target: 2, or")
    show("Thalweg, % of flushed writes", [100 * it / writes for it in ours], 0, "target: 80")
    # Source and destination share the device here, which they do not on separate machines.
    show("Thalweg, % of a read and then a flushed write",
         [100 * it * (1 / writes + 1 / reads) for it in ours], 0)


def produce(servers, pipe):
    """Sends at a fixed rate until told to stop. Returns through `pipe` when each record was due,
    and its latency from then on, so that a stall shows in every record that it delayed."""
    producer = Producer({"bootstrap.servers": servers, "log_level": QUIET,
                         "enable.idempotence": True, "linger.ms": 1})
    value, samples, sent, began = os.urandom(RECORD_BYTES), [], 0, time.monotonic()

    def note(due):
        return lambda error, _: error or samples.append((due, time.monotonic() - due))
    while not pipe.poll():
        while (due := began + sent / RECORDS_PER_S) <= time.monotonic():
            producer.produce(TOPIC, value, partition=sent % PARTITIONS, on_delivery=note(due))
            sent += 1
        producer.poll(0.001)
    producer.flush(TIMEOUT_S)
    pipe.send((samples, sent))


class Watch:
    """Notes when the leaders, replicas or ISRs of a topic change."""

    def __init__(self, topic):
        self.topic, self.layout, self.changes = topic, None, []

    def until(self, is_over):
        while not is_over():
            layout = {it.id: (it.leader, it.replicas, set(it.isrs))
                      for it in self.topic.partitions()}
            if self.layout not in (None, layout):
                self.changes.append(time.monotonic())
            self.layout = layout
            time.sleep(POLL_S)


def p50_and_p99_ms(samples, since, until):
    latencies = [1e3 * latency for due, latency in samples if since <= due <= until]
    return statistics.median(latencies), statistics.quantiles(latencies, n=100)[-1]


def percent_from_even(loads):
    mean = statistics.mean(loads)
    return 100 * max(abs(it - mean) for it in loads) / mean


def balance_once(options, cluster, topic):
    context = multiprocessing.get_context("spawn")
    pipe, other_end = context.Pipe()
    context.Process(target=produce, args=(cluster.members(), other_end), daemon=True).start()
    other_end.close()
    # The producer connects during the first two seconds.
    joined = time.monotonic() + 2 + options.size.quiet_s
    watch = Watch(topic)
    watch.until(lambda: time.monotonic() > joined)
    watch.changes.clear()

    cluster.start_new(4)
    watch.until(lambda: BROKER_IDS[-1] in topic.metadata().brokers
                or time.monotonic() > joined + TIMEOUT_S)
    line = [cluster.thalweg, "cluster", "balance", "--wait", "5m",
            "--bootstrap-server", cluster.members()]
    with subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as command:
        watch.until(lambda: command.poll() is not None)
    assert command.returncode == 0 and watch.changes, cluster.command(cluster.members(), "balance")
    first, last = watch.changes[0] - POLL_S, watch.changes[-1]

    pipe.send("stop")
    samples, sent = pipe.recv()
    assert len(samples) == sent, f"{len(samples)} of {sent} records were acknowledged"
    leaders = Counter(it.leader for it in topic.partitions())
    with contextlib.closing(KafkaAdminClient(bootstrap_servers=cluster.members())) as topic.admin:
        sizes = [topic.bytes_on(node) for node in BROKER_IDS]
    median_before, before = p50_and_p99_ms(samples, joined - options.size.quiet_s, joined)
    median, during = p50_and_p99_ms(samples, first, last)
    return SimpleNamespace(
        before=before, during=during, ratio=during / before, seconds=last - first,
        tail_before=before / median_before, tail=during / median,
        megabytes=sizes[-1] / 1e6, bytes=percent_from_even(sizes),
        leaders=percent_from_even([leaders[node] for node in BROKER_IDS]))


def measure_balancing(options):
    rounds = []
    for _ in range(options.rounds):
        with (tempfile.TemporaryDirectory(dir=options.folder) as folder,
              Thalweg(options.thalweg, folder, 3, ()) as cluster):
            cluster.await_check()
            with Topic(cluster.members(), options.loadgen, options.size.balanced_mb) as topic:
                os.sync()
                rounds.append(balance_once(options, cluster, topic))

    print(f"A fourth node joins, with {options.size.balanced_mb} MB on each of three, while "
          f"{RECORDS_PER_S} records/s of {RECORD_BYTES} bytes arrive")
    for field, *row in [("megabytes", "on the new node afterwards, MB", 0, ""),
                        ("seconds", "from the first move to the last, s", 1, ""),
                        ("before", "p99 before, ms", 1, ""),
                        ("during", "p99 during the moves, ms", 1, ""),
                        ("ratio", "during / before", 2, "target: 2"),
                        ("tail_before", "p99 / median before", 2, "target: 3"),
                        ("tail", "p99 / median during the moves", 2, "target: 3"),
                        ("leaders", "leaders per core, % from even", 1, "target: 10"),
                        ("bytes", "bytes per core, % from even", 1, "target: 10")]:
        show(row[0], [getattr(it, field) for it in rounds], *row[1:])


def main():
    parts = {"rate": measure_rate, "balancing": measure_balancing}
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in ("thalweg", "loadgen", "folder"):
        parser.add_argument(name)
    parser.add_argument("--only", choices=parts)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--small", dest="size", action="store_const", const=SMALL, default=FULL,
                        help="only shows that it works")
    options = parser.parse_args()
    os.makedirs(options.folder, exist_ok=True)
    for name, measure in parts.items():
        if options.only in (None, name):
            measure(options)


if __name__ == "__main__":
    main()
