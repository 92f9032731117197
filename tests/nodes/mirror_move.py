"""Three brokers of Kafka move to three Thalweg nodes, while each of them and the mirror is killed.

    mirror_move.py THALWEG FOLDER JARS CLASSPATH

librdkafka and Java write plain records and transactions, and read them in groups. An exactly-once
Streams application adds up librdkafka's numbers. After the kills, the groups move, then the
producers, and then the topics are promoted. JARS has Kafka's broker, and CLASSPATH the programs of
tests/clients/java with their libraries.
"""

import contextlib
import os
import signal
import sys
from collections import defaultdict

from clients import Client
from harness import Cluster
from kafka_nodes import JAVA, Kafka
from mirror_commands import Background, Mirror
from mirror_sides import DEADLINE_S, Side, assert_same_batches, await_copied, eventually
from transactions import Transactions

#: One for each codec of tests/clients/stamped_writer.py. Kafka numbers them from 1.
PARTITIONS = 4
CREATE_TIME = 1
#: The names and the number of keys in tests/clients/java/Streams.java.
NUMBERS, TOTALS, APPLICATION, KEYS = "numbers-classic", "totals-classic", "adder-classic", 50
CHANGELOG, REPARTITION = f"{APPLICATION}-sums-changelog", f"{APPLICATION}-sums-repartition"
#: On a busy machine, its own settings would let every transaction time out.
STREAMS_SETTINGS = ["-Dstreams.commit.interval.ms=1000", "-Dstreams.transaction.timeout.ms=60000",
                    "-Dstreams.session.timeout.ms=15000"]


class Clients:
    """Starts client programs, and kills those that are left when `stack` is closed."""

    def __init__(self, stack: contextlib.ExitStack, folder: str, classpath: str) -> None:
        self.stack, self.folder, self.classpath = stack, folder, classpath
        self.count = 0

    def command(self, program: str) -> list[str]:
        if program.endswith(".py"):
            return [sys.executable, f"tests/clients/{program}"]
        return [*JAVA, *STREAMS_SETTINGS, "-cp", self.classpath, program]

    def start(self, program: str, *words: str) -> Client:
        self.count += 1
        client = Client(f"{program}-{self.count}", self.command(program), words, PARTITIONS,
                        self.folder)
        self.stack.callback(client.process.kill)
        return client

    def transactions(self, program: str, topic: str, side: Side) -> Transactions:
        side.create(topic, PARTITIONS)
        writer = Transactions(topic, self.command(program), side.servers, PARTITIONS, self.folder)
        self.stack.callback(lambda: writer.clients[-1].process.kill())
        return writer


class StampedWriter:
    """A producer of plain records, and the offsets and timestamps that it has reported."""

    def __init__(self, clients: Clients, program: str, topic: str, side: Side) -> None:
        self.clients, self.program, self.topic = clients, program, topic
        #: The number, offset and timestamp of each partition's acknowledged records.
        self.acks: list[list[tuple[int, ...]]] = [[] for _ in range(PARTITIONS)]
        side.create(topic, PARTITIONS)
        self.start(side)

    def start(self, side: Side) -> None:
        self.client = self.clients.start(self.program, side.servers, self.topic,
                                         str(len(self.acks[0])))

    def counts(self) -> list[int]:
        for partition, *ack in self.client.new_lines():
            self.acks[partition].append(tuple(ack))
        return list(map(len, self.acks))

    def await_progress(self) -> None:
        wanted = max(self.counts()) + 10
        self.client.wait(lambda: min(self.counts()) < wanted, DEADLINE_S, "no acknowledgements")

    def finish(self) -> None:
        self.client.finish()
        self.counts()

    def check(self, side: Side) -> None:
        """The log has exactly the acknowledged records, each as it was sent."""
        ends = eventually("the ends are known", lambda: side.ends(self.topic))
        for partition, acks in enumerate(self.acks):
            expected = [(offset, None, b"%d" % number, (CREATE_TIME, timestamp),
                         [("number", b"%d" % number), ("padding", b"." * 300)])
                        for number, offset, timestamp in acks]
            assert [it[0] for it in acks] == list(range(len(acks))), f"{self.topic}: {acks}"
            for found, wanted in zip(side.read(self.topic, partition), expected, strict=True):
                assert found == wanted, f"{self.topic}-{partition} has {found}, not {wanted}"
            codecs = {it.codec() for it in side.batches(self.topic, partition, 0, ends[partition])}
            assert codecs == {partition + 1}, f"{self.topic}-{partition} has the codecs {codecs}"


class Group:
    """A group of one member, which reads committed records: first on Kafka, then on Thalweg."""

    def __init__(self, clients: Clients, program: str, topic: str, side: Side) -> None:
        self.clients, self.program, self.topic = clients, program, topic
        self.name = f"readers of {topic}"
        #: For each cluster, the numbers of each partition in the order of their delivery.
        self.delivered: list[list[list[int]]] = []
        self.start(side)

    def start(self, side: Side) -> None:
        self.delivered.append([[] for _ in range(PARTITIONS)])
        self.client = self.clients.start(self.program, side.servers, self.topic)

    def latest(self) -> list[int]:
        for partition, number in self.client.new_lines():
            self.delivered[-1][partition].append(number)
        return [numbers[-1] if numbers else -1 for numbers in self.delivered[-1]]

    def await_numbers(self, wanted: list[int]) -> None:
        self.client.wait(lambda: any(map(int.__lt__, self.latest(), wanted)), DEADLINE_S,
                         f"no delivery of {wanted}")

    def await_progress(self) -> None:
        self.await_numbers([it + 1 for it in self.latest()])

    def finish(self) -> None:
        self.client.finish()
        self.latest()

    def check(self, side: Side) -> None:
        """It has read the committed records and no others, and none again because of the move."""
        logs = [side.values(self.topic, partition) for partition in range(PARTITIONS)]
        self.await_numbers([log[-1] for log in logs])
        self.finish()
        for partition, (log, before, after) in enumerate(zip(logs, *self.delivered, strict=True)):
            place = f"{self.name}, partition {partition}"
            following = log[log.index(before[-1]) + 1]
            assert after[0] == following, f"{place}: {after[0]} came after {before[-1]}"
            # A kill of its coordinator may cause a rebalance, after which records are repeated.
            assert list(dict.fromkeys(before + after)) == log, f"{place}: differs from the log"


def check_totals(side: Side, numbers: StampedWriter) -> int:
    """Each number has given exactly one total of its key, and each key's last total is right."""
    inputs: dict[bytes | None, list[int]] = defaultdict(list)
    for number, *_ in (ack for acks in numbers.acks for ack in acks):
        inputs[b"key %d" % (number % KEYS)].append(number)
    totals: dict[bytes | None, list[list[int]]] = defaultdict(list)
    for partition in range(PARTITIONS):
        for record in side.read(TOTALS, partition):
            totals[record.key].append(list(map(int, (record.value or b"").split())))

    assert totals.keys() == inputs.keys()
    for key, added in inputs.items():
        assert [it[0] for it in totals[key]] == list(range(1, len(added) + 1)), (key, totals[key])
        assert totals[key][-1][1] == sum(added), (key, totals[key][-1], sum(added))
    return sum(map(len, totals.values()))


class Move:
    def __init__(self, clients: Clients, source: Side, target: Side, mirror: Mirror) -> None:
        self.clients, self.source, self.target, self.mirror = clients, source, target, mirror
        self.writers = [StampedWriter(clients, "stamped_writer.py", NUMBERS, source)]
        source.create(TOTALS, PARTITIONS)
        # Its start takes the most CPU, so the other JVMs wait for it.
        self.start_streams(source)
        self.await_totals(source)
        self.writers.append(StampedWriter(clients, "StampedWriter", "java", source))
        self.transactions = [
            clients.transactions("transaction_writer.py", "librdkafka-txn", source),
            clients.transactions("TransactionWriter", "java-txn", source)]
        self.groups = [Group(clients, "reader.py", "java", source),
                       Group(clients, "reader.py", "java-txn", source),
                       Group(clients, "CommittedReader", "librdkafka-txn", source)]
        self.topics = [NUMBERS, TOTALS, "java", "librdkafka-txn", "java-txn"]

    def start_streams(self, side: Side) -> None:
        # With a new folder, it must restore its state from the changelog.
        state = f"{self.clients.folder}/state-{self.clients.count}"
        self.streams = self.clients.start("Streams", side.servers, "classic", state)

    def await_writes(self) -> None:
        for writer in self.writers:
            writer.await_progress()
        for it in self.transactions:
            it.look()
            it.await_acks(max(it.times, default=0) + 0.1, DEADLINE_S)

    def finish_writers(self) -> None:
        for writer in self.writers:
            writer.finish()
        for it in self.transactions:
            it.finish()

    def count_totals(self, side: Side) -> int:
        assert self.streams.process.poll() is None, self.streams.said()
        return sum(len(side.read(TOTALS, partition)) for partition in range(PARTITIONS))

    def await_totals(self, side: Side) -> None:
        before = self.count_totals(side)
        eventually("Streams commits totals", lambda: self.count_totals(side) > before)

    def await_copy(self) -> None:
        self.await_writes()
        await_copied(self.source, self.target, *self.topics)

    def survive_kills(self, clusters: list[Cluster], process: Background) -> None:
        """The copy must go on while a node is down. The mirror dies after each node's return."""
        for node in (1, 2, 3):
            for cluster in clusters:
                cluster.end([node], signal.SIGKILL)
                self.await_copy()
                cluster.start(node)
                process.kill()
                process.start()
                cluster.await_healthy()
            # Its open transaction is aborted by its successor.
            self.transactions[node % 2].replace()
            self.await_copy()
            self.await_totals(self.source)

    def move_groups(self) -> None:
        """The groups move while their topics are still written on Kafka."""
        for group in self.groups:
            group.await_progress()
        self.mirror.fails("has members", "move-group", self.groups[0].name, "--timeout", "2s")
        for group in self.groups:
            group.finish()
        self.mirror.succeeds("move-group", *(group.name for group in self.groups))
        for group in self.groups:
            assert self.target.committed(group.name) == self.source.committed(group.name)
            group.start(self.target)
        for group in self.groups:
            group.await_progress()

    def move_producers(self) -> None:
        self.mirror.fails("still written|must copy the rest|open transaction", "promote", "--all",
                          "--timeout", "1s")
        # Streams stops first, so that it has input left when it starts on Thalweg.
        self.streams.finish()
        self.await_writes()
        self.finish_writers()
        self.mirror.succeeds("move-group", APPLICATION)
        self.mirror.await_no_lag()
        self.mirror.succeeds("verify")
        counts = [writer.counts() for writer in self.writers]
        # These move early, and wait.
        for writer in self.writers:
            writer.start(self.target)
        batches = sum(assert_same_batches(self.source, self.target, it) for it in self.topics)
        eventually("the log starts of Streams' purged topic follow", lambda: (
            self.target.starts(REPARTITION) == self.source.starts(REPARTITION) != [0] * PARTITIONS))
        assert [writer.counts() for writer in self.writers] == counts, "a write before promotion"

        self.mirror.succeeds("promote", "--all")

        print(f"{batches} batches are equal byte for byte", flush=True)
        for it in self.transactions:
            it.servers = self.target.servers
            it.start()
        self.start_streams(self.target)

    def finish(self) -> None:
        self.await_writes()
        self.await_totals(self.target)
        self.finish_writers()
        numbers = sum(self.writers[0].counts())
        eventually("Streams has added all", lambda: self.count_totals(self.target) >= numbers)
        self.streams.finish()

        for writer in self.writers:
            writer.check(self.target)
        committed = sum(it.check() for it in self.transactions)
        for group in self.groups:
            group.check(self.target)
        print(f"{sum(sum(it.counts()) for it in self.writers)} records and {committed} committed "
              f"transactions are there once, and {check_totals(self.target, self.writers[0])} "
              "totals are exact")


def main(thalweg: str, folder: str, jars: str, classpath: str) -> None:
    # At their own pace, the writers of transactions would saturate two cores.
    os.environ["PACE_MS"] = "200"
    with contextlib.ExitStack() as stack:
        kafka = stack.enter_context(Kafka(thalweg, f"{folder}/kafka", 3, jars))
        nodes = stack.enter_context(Cluster(thalweg, folder, 3, ["--shards", "2"]))
        nodes.await_healthy()
        source, target = Side(kafka.servers), Side(nodes.servers)
        mirror = Mirror(thalweg, folder, kafka.servers, nodes.servers)
        move = Move(Clients(stack, folder, classpath), source, target, mirror)
        move.await_writes()

        mirror.succeeds("check")
        with mirror.running() as process:
            move.await_copy()
            move.survive_kills([kafka, nodes], process)
            move.move_groups()
            move.move_producers()
            move.finish()

        assert "compact" in target.configs(CHANGELOG)["cleanup.policy"]
        nodes.verify()


if __name__ == "__main__":
    main(*sys.argv[1:])
