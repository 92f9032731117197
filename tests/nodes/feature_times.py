"""Times the features that `loadgen` does not, on Thalweg and on Apache Kafka in turn.

    feature_times.py THALWEG FOLDER JARS [--size small|large] [--rounds N] [--only FEATURE...]

Both brokers get the same topics, groups and records. Each figure is the median of the rounds, in
milliseconds, after one round that is not counted. Kafka does not flush.
"""

import argparse
import itertools
import json
import signal
import socket
import statistics
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

import confluent_kafka as rd
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    OffsetSpec,
    ResourceType,
)
from confluent_kafka.cimpl import NewTopic
from harness import TIMEOUT_S, Cluster, SingleNode, free_port
from kafka_nodes import Kafka

Times = Iterator[tuple[str, float]]
NUMBERS = itertools.count()
#: Building it loads the system's certificates, which takes longer than most requests.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclass(frozen=True)
class Size:
    #: The number of idle topics, and of groups with an offset in one of them.
    names: int
    #: The partitions of the topic `wide`.
    partitions: int
    #: The records in the 12 partitions of the topic `events`.
    records: int
    repeats: int


SIZES = {"small": Size(7, 3, 3_000, 300), "large": Size(450, 310, 1_100_000, 30)}


def elapsed_ms(action: Callable[[], object]) -> float:
    began = time.perf_counter()
    action()
    return (time.perf_counter() - began) * 1e3


def median_ms(action: Callable[[], object], repeats: int) -> float:
    return statistics.median(elapsed_ms(action) for _ in range(repeats))


def await_all(futures: dict[Any, Any]) -> list[Any]:
    return [future.result(TIMEOUT_S) for future in futures.values()]


def new_name() -> str:
    return f"new-{next(NUMBERS)}"


class Side:
    """One broker with its state. `api` is the address of Thalweg's HTTP API."""

    def __init__(self, node: Cluster, size: Size, lines: str, api: str | None = None) -> None:
        self.node, self.size, self.lines, self.api = node, size, lines, api
        self.config: dict[str, Any] = {"bootstrap.servers": node.servers, "log_level": 0}
        self.admin = AdminClient(self.config)
        idle = [f"idle-{number}" for number in range(size.names)]
        topics = [NewTopic("events", 12), NewTopic("wide", size.partitions), NewTopic("sink", 12)]
        await_all(self.admin.create_topics(topics + [NewTopic(name, 1) for name in idle]))
        self.command("produce", "events", "--key-separator", "|", stdin=lines)
        for name in idle:
            offsets = rd.ConsumerGroupTopicPartitions(name, [rd.TopicPartition(name, 0, 0)])
            await_all(self.admin.alter_consumer_group_offsets([offsets]))

    def wide(self, offset: int = rd.OFFSET_INVALID) -> list[rd.TopicPartition]:
        return [rd.TopicPartition("wide", it, offset) for it in range(self.size.partitions)]

    def command(self, *words: str, stdin: str = "/dev/null") -> None:
        line = [self.node.thalweg, *words, "--bootstrap-server", self.node.servers]
        with open(stdin, "rb") as source:
            done = subprocess.run(line, stdin=source, stdout=subprocess.DEVNULL,
                                  stderr=subprocess.PIPE, timeout=TIMEOUT_S, check=False)
        assert done.returncode == 0, f"{words}: {done.stderr!r}"

    def request(self, path: str, body: object = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"http://{self.api}/api/v1/{path}", data,
                                         {"Content-Type": "application/json"})
        with OPENER.open(request, timeout=TIMEOUT_S) as response:
            return json.load(response)


def offsets(side: Side) -> Times:
    consumer = rd.Consumer(side.config | {"group.id": "committer"})
    commit = partial(consumer.commit, offsets=side.wide(0), asynchronous=False)
    yield "commit the offsets of wide", median_ms(commit, side.size.repeats)
    fetch = partial(consumer.committed, side.wide(), TIMEOUT_S)
    yield "fetch them", median_ms(fetch, side.size.repeats)
    consumer.close()


def transactions(side: Side) -> Times:
    producer = rd.Producer(side.config | {"transactional.id": new_name(), "linger.ms": 0})
    consumer = rd.Consumer(side.config | {"group.id": "transactor"})
    producer.list_topics("wide", TIMEOUT_S)
    producer.init_transactions(TIMEOUT_S)

    def transact() -> None:
        producer.begin_transaction()
        for partition in range(side.size.partitions):
            producer.produce("wide", b"value", partition=partition)
        producer.send_offsets_to_transaction(side.wide(0), consumer.consumer_group_metadata())
        producer.commit_transaction(TIMEOUT_S)

    yield "a record and an offset for each of wide", median_ms(transact, side.size.repeats // 6)
    consumer.close()


def drain(name: str, count: int, poll: Callable[[], int]) -> Times:
    """Yields the time until the first record, and the time for the others."""
    began, first = time.perf_counter(), None
    while count > 0:
        assert time.perf_counter() - began < 10 * TIMEOUT_S, f"{name} lacks {count} records"
        polled = poll()
        count -= polled
        if polled and first is None:
            first = time.perf_counter()
    assert first is not None
    yield f"{name}: first record", (first - began) * 1e3
    yield f"{name}: all others", (time.perf_counter() - first) * 1e3


def groups(side: Side) -> Times:
    for protocol in ("classic", "consumer"):
        consumer = rd.Consumer(side.config | {
            "group.id": new_name(), "group.protocol": protocol, "auto.offset.reset": "earliest",
            # With a full queue, librdkafka would pause for a second.
            "fetch.queue.backoff.ms": 1})
        consumer.subscribe(["events"])
        yield from drain(protocol, side.size.records, partial(count_consumed, consumer))
        consumer.close()


def count_consumed(consumer: rd.Consumer) -> int:
    return sum(not message.error() for message in consumer.consume(1_000, 0.005))


def shares(side: Side) -> Times:
    group = new_name()
    reset = ConfigEntry("share.auto.offset.reset", "earliest",
                        incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ResourceType.GROUP, group, incremental_configs=[reset])
    await_all(side.admin.incremental_alter_configs([resource]))
    consumer = rd.ShareConsumer(side.config | {"group.id": group})
    consumer.subscribe(["events"])
    yield from drain("share", side.size.records, lambda: len(consumer.poll(0.1)))
    consumer.close()


def admin(side: Side) -> Times:
    client, name = side.admin, new_name()
    topic = NewTopic(name, side.size.partitions)
    yield "create a topic like wide", elapsed_ms(lambda: await_all(client.create_topics([topic])))
    yield "delete it", elapsed_ms(lambda: await_all(client.delete_topics([name])))
    yield "metadata of all topics", median_ms(partial(client.list_topics, timeout=TIMEOUT_S), 9)
    yield "list groups", median_ms(lambda: client.list_consumer_groups().result(TIMEOUT_S), 9)
    ends = dict.fromkeys(side.wide(), OffsetSpec.latest())
    yield "end offsets of wide", median_ms(lambda: await_all(client.list_offsets(ends)), 9)
    newest = {rd.TopicPartition("events", it): OffsetSpec.max_timestamp() for it in range(12)}
    yield "newest times of events", median_ms(lambda: await_all(client.list_offsets(newest)), 9)


def commands(side: Side) -> Times:
    consume = "consume events --from-beginning"
    lines = ["topic list", "topic describe wide", "group list", "group describe committer",
             "group reset-offsets committer --to-latest --execute", f"{consume} --max-messages 1",
             f"{consume} --until-end", f"{consume} --until-end --format json"]
    for line in lines + ["cluster status"] * bool(side.api):
        yield line, elapsed_ms(partial(side.command, *line.split()))
    yield "produce", elapsed_ms(partial(side.command, "produce", "sink", stdin=side.lines))


def http(side: Side) -> Times:
    def search(query: str) -> None:
        page = side.request(f"topics/events/records?{query}")
        while not page["is_complete"]:
            page = side.request(f"topics/events/records?{query}&cursor={page['cursor']}")

    if not side.api:
        return
    for path in ("overview", "topics", "topics/wide", "groups", "groups/committer",
                 "topics/events/records?from=last:100"):
        yield path, median_ms(partial(side.request, path), 3)
    for query in ("contains=absent", "regex=abs.nt", "field=user.id=-1"):
        yield f"search all, {query}", elapsed_ms(partial(search, query))
    post = partial(side.request, "topics/sink/records", {"records": [{"value": "1"}]})
    yield "post a record", median_ms(post, 9)


def mirror(side: Side) -> Times:
    with tempfile.TemporaryDirectory(dir=side.node.folder) as folder:
        target = SingleNode(side.node.thalweg, folder)
        target.mode = ("--cores", "2", "--console", "off")
        with target:
            target.await_ready()
            topics = "--topics events|idle-.*"
            for words in (f"check {topics}", f"run {topics} --until-caught-up", "status", "verify"):
                line = [target.thalweg, "mirror", *words.split(), "--from", side.node.servers,
                        "--to", target.servers]
                run = partial(subprocess.run, line, capture_output=True, timeout=TIMEOUT_S)
                yield words.split()[0], elapsed_ms(partial(run, check=True))


def start(side: Side) -> Times:
    node = side.node
    host, port = node.servers.split(":")

    def restart() -> None:
        node.start(1)
        deadline = time.monotonic() + TIMEOUT_S
        read = ("consume", "events", "--from-beginning", "--max-messages", 1)
        while True:
            with socket.socket() as probe:
                if probe.connect_ex((host, int(port))) == 0 and node.attempt(*read).stdout:
                    return
            assert time.monotonic() < deadline, "the broker does not start"
            time.sleep(0.002)

    for how in (signal.SIGTERM, signal.SIGKILL):
        process = node.processes.pop(1)
        process.send_signal(how)
        yield f"{how.name} until the exit", elapsed_ms(partial(process.wait, TIMEOUT_S))
        yield f"after {how.name}, until a record is read", elapsed_ms(restart)


FEATURES = [offsets, transactions, groups, shares, admin, commands, http, mirror, start]


def compare(feature: Callable[[Side], Times], sides: list[Side], rounds: int) -> None:
    # A start has no warm state.
    skipped = int(feature is not start)
    runs = [[dict(feature(side)) for side in sides] for _ in range(skipped + rounds)][skipped:]
    for name in runs[0][0]:
        ours, kafkas = ([run[side][name] for run in runs if name in run[side]] for side in (0, 1))
        cells = [f"{statistics.median(it):,.2f}" if it else "" for it in (ours, kafkas)]
        ratios = sorted(one / other for one, other in zip(ours, kafkas))
        spread = f"{ratios[0]:.2f} to {ratios[-1]:.2f}" if ratios else ""
        print(f"| {feature.__name__} | {name} | {' | '.join(cells)} | {spread} |", flush=True)


def write_lines(path: str, count: int) -> str:
    with open(path, "w", encoding="utf-8") as file:
        for number in range(count):
            value = {"user": {"id": number * 7919 % 100_003}, "page": "/item" * (number % 23)}
            file.write(f"key-{number}|{json.dumps(value)}\n")
    return path


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("thalweg", "folder", "jars"):
        parser.add_argument(name)
    parser.add_argument("--size", choices=SIZES, default="small")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", nargs="+", choices=[it.__name__ for it in FEATURES])
    given = parser.parse_args()
    size, api = SIZES[given.size], f"127.0.0.1:{free_port()}"
    lines = write_lines(f"{given.folder}/lines", size.records)
    alike = {"group.initial.rebalance.delay.ms": 0}
    ours = SingleNode(given.thalweg, given.folder,
                      [f"--override={key}={value}" for key, value in alike.items()])
    ours.mode = ("--cores", "2", "--console", api)
    defaults = {"num.io.threads": 8, "num.network.threads": 3,
                "broker.heartbeat.interval.ms": 2_000, "broker.session.timeout.ms": 9_000}
    kafka = Kafka(given.thalweg, f"{given.folder}/kafka", 1, given.jars, alike | defaults)
    kafka.java = ["java", "-Xmx2g"]
    with ours, kafka:
        ours.await_ready()
        sides = [Side(ours, size, lines, api), Side(kafka, size, lines)]
        print("| feature | case | Thalweg, ms | Kafka, ms | ratio |\n|---|---|---|---|---|")
        for feature in FEATURES:
            if feature is offsets or not given.only or feature.__name__ in given.only:
                compare(feature, sides, given.rounds)


main()
