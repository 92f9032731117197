"""Three nodes under load of real clients, and what befalls them.

trial.py FOLDER THALWEG [--kafka JARS] [--only FAULT,...] [--others N] [--earlier THALWEG]
         [--shards N] [--override KEY=VALUE]... [--idle SECONDS] [--transactions NAME=WRITER]...
         READER NAME=WRITER...

READER and each WRITER are commands that take the arguments of reader.py and writer.py in
tests/clients, or, after --transactions, those of transaction_writer.py. After each fault the
cluster must be whole again by itself, every acknowledged record there, once and in order, and a
consumer group must have read on. Each transaction that was committed is there as a whole, and
nothing of one that was aborted. Then the same befalls three brokers of Apache Kafka, and a table
has the gaps of both. Kafka's power cuts are mere kills: it does not flush, and what it has written
is in the memory of this machine. With --others there are N partitions more, with a record in each,
that change hands with those of the writers. With --earlier that program begins the cluster, and the
only fault is an upgrade to THALWEG and back. With --idle the brokers' processor time is measured
for so long when the clients have left. It takes root.
"""

import argparse
import math
import shlex
import signal
import time
from typing import NamedTuple

import machines
from brokers import LIMITED, Kafka, Thalweg
from clients import QUIET, Member, Writer, await_read, check
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from transactions import Transactions

#: One for each node to lead.
PARTITIONS = 3
MEMBERS = 2
#: What was under way when a fault came may still be acknowledged; what comes later was sent later.
UNDER_WAY_S = 0.5
#: A node that is back gets its partitions again, and clients follow: that belongs to the fault.
RETURN_S = 1
#: What a fault yields if those that write transactions are killed meanwhile, and replaced.
CLIENTS_DIE_TOO = True


class AsFollower(NamedTuple):
    """What a fault yields if only the partitions count that the harmed node did not lead."""
    since: float
    #: Pairs of topic and partition.
    led: set


# Each fault does its harm, and yields while the others must serve everything without what is
# broken; then it mends that.

def unharmed(_):
    """no fault: what the machine allows"""
    for _ in machines.nodes():
        yield


def killed(cluster):
    """kill -9 of each node in turn"""
    for node in machines.nodes():
        cluster.kill(node)
        yield
        cluster.start(node)
        cluster.await_whole()


def follower_killed(cluster):
    """kill -9 of each node, as a follower"""
    for node in machines.nodes():
        harm = AsFollower(led=cluster.led_by(node), since=time.time())
        cluster.kill(node)
        yield harm
        cluster.start(node)
        cluster.await_whole()


def orphaned(cluster):
    """kill -9 of a node and of clients"""
    cluster.kill(1)
    yield CLIENTS_DIE_TOO
    cluster.start(1)


def frozen(cluster):
    """SIGSTOP of one node"""
    cluster.signal(1, signal.SIGSTOP)
    yield
    cluster.signal(1, signal.SIGCONT)


def unplugged(cluster):
    """a node's link is cut"""
    machines.unplug(2)
    yield
    machines.plug(2)


def muted(cluster):
    """a link between two nodes, one way"""
    machines.mute(3, 1)
    yield
    machines.unmute(3, 1)


def powerless(cluster):
    """power cut of one node"""
    machines.unplug(1)
    cluster.kill(1)
    yield
    machines.plug(1)
    cluster.start(1)


def all_powerless(cluster):
    """power cut of all at once"""
    cluster.kill(*machines.nodes())
    cluster.start_all()
    yield


def wiped(cluster):
    """a disk is replaced by an empty one"""
    cluster.kill(2)
    cluster.wipe(2)
    cluster.start(2)
    yield


def rolled(cluster):
    """rolling restart"""
    for node in machines.nodes():
        cluster.restart(node)
        yield


def upgraded(cluster):
    """rolling upgrade, and back"""
    for program in (cluster.thalweg, cluster.earlier):
        for node in machines.nodes():
            cluster.programs[node] = program
            cluster.restart(node)
            yield


def full(cluster):
    """a node's disk is full"""
    folder = cluster.disk(LIMITED)
    machines.fill_disk(folder)
    filler = Producer({"bootstrap.servers": cluster.servers(), "log_level": QUIET})
    until = time.monotonic() + cluster.deadline_s
    while not cluster.has_full_disk(LIMITED):
        # Its files have some room yet.
        filler.produce("filler", bytes(900_000))
        filler.flush(1)
        assert time.monotonic() < until, f"it is not named: {cluster.status(1)}"
    filler.flush(cluster.deadline_s)
    yield
    machines.empty_disk(folder)


FAULTS = [unharmed, killed, follower_killed, orphaned, frozen, unplugged, muted, powerless,
          all_powerless, wiped, full, rolled]


class Load:
    """Writers, each with a topic of its own, and a group that reads what the first one writes."""

    def __init__(self, cluster, commands, transactions, reader, others):
        self.cluster = cluster
        servers, folder = cluster.servers(), cluster.folder
        admin = AdminClient({"bootstrap.servers": servers, "log_level": QUIET})
        topics = [NewTopic(name, PARTITIONS, machines.COUNT)
                  for name in [*commands, *transactions, "filler"]]
        if others:
            topics.append(NewTopic("others", others, machines.COUNT))
        for made in admin.create_topics(topics).values():
            made.result(cluster.deadline_s)
        cluster.await_whole()
        fill("others", others, cluster)
        self.writers = [Writer(name, command, servers, PARTITIONS, folder)
                        for name, command in commands.items()]
        self.transactions = [Transactions(name, command, servers, PARTITIONS, folder)
                             for name, command in transactions.items()]
        self.members = [Member(number, reader, servers, self.writers[0], folder)
                        for number in range(MEMBERS)]
        self.read = [set() for _ in range(PARTITIONS)]
        self.await_acks(0)

    def await_acks(self, since):
        for writer in [*self.writers, *self.transactions]:
            writer.await_acks(since, self.cluster.deadline_s)

    def replace_clients(self):
        """Those that write transactions: others take over their transactional ids."""
        for writer in self.transactions:
            writer.replace()

    def gaps(self, since, until):
        return [writer.gap(since, until) for writer in [*self.writers, *self.transactions]]

    def follower_gaps(self, harms):
        """Each transaction is also in a partition that the node led: their writers have none."""
        return [max(writer.gap(harm.since, harm.since + UNDER_WAY_S, harm.led) for harm in harms)
                for writer in self.writers] + [math.nan for _ in self.transactions]

    def check(self):
        """How many records, and how many transactions, were acknowledged and are there."""
        await_read(self.members, self.writers[0], self.read, self.cluster.deadline_s)
        return (sum(check(writer, self.cluster.servers()) for writer in self.writers),
                sum(writer.check() for writer in self.transactions))

    def finish(self):
        for writer in [*self.writers, *self.transactions]:
            writer.finish()
        self.check()
        for member in self.members:
            member.finish()


def fill(topic, partitions, cluster):
    """A record for each partition."""
    sender = Producer({"bootstrap.servers": cluster.servers(), "log_level": QUIET})
    for partition in range(partitions):
        sender.produce(topic, b"one", partition=partition)
    assert sender.flush(cluster.deadline_s) == 0, f"not every partition of {topic} takes records"


def suffer(cluster, load, fault):
    """The longest gap of each writer, in seconds."""
    began = time.time()
    as_follower = []
    for harm in fault(cluster):
        if harm is CLIENTS_DIE_TOO:
            load.replace_clients()
        elif harm:
            as_follower.append(harm)
        load.await_acks(time.time() + UNDER_WAY_S)
    cluster.await_whole()
    ended = time.time()
    load.await_acks(ended + RETURN_S)
    gaps = load.follower_gaps(as_follower) if as_follower else load.gaps(began, ended + RETURN_S)
    records, transactions = load.check()
    told = ", ".join(f"{gap * 1e3:.0f}" for gap in gaps)
    print(f"{cluster.name}: {fault.__doc__}: gaps of {told} ms; whole after {ended - began:.1f} s, "
          f"{records} records and {transactions} transactions checked {time.time() - ended:.1f} s "
          "later", flush=True)
    return gaps


def measure_idle(cluster, seconds):
    before = cluster.processor_seconds()
    time.sleep(seconds)
    shares = [(later - earlier) / seconds
              for earlier, later in zip(before, cluster.processor_seconds())]
    told = ", ".join(f"{share * 100:.1f}" for share in shares)
    print(f"{cluster.name}: without clients the nodes take {told} % of a core", flush=True)


def endure(cluster, commands, transactions, faults, given):
    cluster.start_all()
    cluster.await_whole()
    load = Load(cluster, commands, transactions, shlex.split(given.reader), given.others)
    none = [math.nan for _ in [*commands, *transactions]]
    gaps = [none if fault.__name__ in cluster.spared else suffer(cluster, load, fault)
            for fault in faults]
    load.finish()
    if given.idle:
        measure_idle(cluster, given.idle)
    cluster.stop(*machines.nodes())
    return gaps


def show(clusters, names, faults, gaps):
    """Of each client the gaps with each cluster, side by side."""
    print("\nThe longest time that a partition went without an acknowledgement, or a writer of "
          "transactions without the end of one, in ms:")
    for row, fault in enumerate(faults):
        print(f"\n{fault.__doc__:40}" + "".join(f"{cluster.name:>10}" for cluster in clusters))
        for column, name in enumerate(names):
            print(f"  {name:38}" + "".join(f"{each[row][column] * 1e3:10.0f}" for each in gaps))


def named(writers):
    """Their commands by their names."""
    pairs = (writer.split("=", 1) for writer in writers)
    return {name: shlex.split(command) for name, command in pairs}


def main():
    machines.alone()
    parser = argparse.ArgumentParser()
    parser.add_argument("folder")
    parser.add_argument("thalweg")
    parser.add_argument("reader")
    parser.add_argument("writers", nargs="+", metavar="NAME=WRITER")
    parser.add_argument("--transactions", action="append", default=[], metavar="NAME=WRITER")
    parser.add_argument("--kafka", metavar="JARS")
    parser.add_argument("--earlier", metavar="THALWEG")
    parser.add_argument("--only", metavar="FAULT,...")
    parser.add_argument("--others", metavar="N", type=int, default=0)
    parser.add_argument("--shards", metavar="N", type=int, default=1)
    parser.add_argument("--override", action="append", default=[], metavar="KEY=VALUE")
    parser.add_argument("--idle", metavar="SECONDS", type=float)
    given = parser.parse_args()
    commands, transactions = named(given.writers), named(given.transactions)
    wanted = given.only and given.only.split(",")
    faults = [fault for fault in FAULTS if not wanted or fault.__name__ in wanted]
    if not transactions:
        faults = [fault for fault in faults if fault is not orphaned]
    if given.earlier:
        faults = [upgraded]
    clusters = [Thalweg(f"{given.folder}/thalweg", given.thalweg, earlier=given.earlier,
                        shards=given.shards, overrides=given.override)]
    if given.kafka:
        clusters.append(Kafka(f"{given.folder}/kafka", given.thalweg, given.kafka))
    machines.build()
    gaps = [endure(cluster, commands, transactions, faults, given) for cluster in clusters]
    show(clusters, [*commands, *transactions], faults, gaps)


main()
