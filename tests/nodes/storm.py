"""Random faults of real nodes, under an idempotent and a transactional librdkafka producer.

    storm.py THALWEG FOLDER [--nodes 5] [--seconds 20] [--seed N] [--secured]

Nodes are killed, stopped, paused and emptied, and the topics' configs change. At the end every
acknowledged record is at its offset, once and in order; exactly the committed transactions are
read; the replicas are equal; and no node has logged an error while all disks were sound.

With --secured, clients use SASL_SSL and re-authenticate, and the links between nodes are encrypted.
The workload has only the ACLs that it needs, and these are replaced between the faults. Another
user keeps trying to write and read, and must always be refused.
"""

import argparse
import collections
import itertools
import json
import random
import shutil
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
)
from harness import POLL_S, TIMEOUT_S, Cluster, wait_for

PARTITIONS = 6
PLAIN, TRANSACTIONAL = "plain", "transactional"
#: The pause between two bursts of a producer, which leaves the nodes their share of two cores.
PACE_S = 0.01
WORKLOAD, GUEST = "workload", "guest"


class StormCluster(Cluster):
    """A cluster without logins."""

    def login_settings(self, _user):
        return {}


class SecuredStormCluster(Cluster):
    """A cluster as `thalweg secure init` sets it up, with short SASL sessions."""

    session_ms = 4_000

    def __init__(self, thalweg, folder, count, options):
        super().__init__(thalweg, folder, count,
                         [*options, "--override", f"connections.max.reauth.ms={self.session_ms}"])
        self.files = Path(folder).absolute() / "secure"
        self.admin_options = ["--command-config", self.files / "admin.properties"]
        hosts = [f"{address}:{peer.split(':')[1]}"
                 for address, peer in zip(self.addresses.values(), self.peers.split(","))]
        subprocess.run([thalweg, "secure", "init", "--hosts", ",".join(hosts), "--dir", self.files,
                        "--audit-log", self.files / "audit"], check=True, stdout=subprocess.DEVNULL)
        #: The options by which the workload's ACLs name their topics: in use, and next.
        self.patterns = ["--topic", "--topic-prefix"]

    def node_options(self, node):
        return ["--config", self.files / f"node-{node}/server.properties",
                "--data-dir", self.data(node)]

    def command(self, servers, *words):
        return super().command(servers, *words, *self.admin_options)

    def login_settings(self, user):
        lines = (self.files / "admin.librdkafka.conf").read_text().splitlines()
        admin = dict(line.split("=", 1) for line in lines if not line.startswith("#"))
        if user == "admin":
            return admin
        return admin | {"sasl.username": user, "sasl.password": f"{user}-password"}

    def administer(self, line, text=""):
        subprocess.run([self.thalweg, *line.split(), "--bootstrap-server", self.servers,
                        *self.admin_options], input=text, text=True, check=True,
                       stdout=subprocess.DEVNULL, timeout=TIMEOUT_S)

    def add_users(self):
        for user in (WORKLOAD, GUEST):
            self.administer(f"user add {user}", f"{user}-password\n")
        self.change_topic_acls("grant", self.patterns[0])
        self.administer(f"acl grant --user {WORKLOAD} --operation Write --transactional-id storm")
        self.administer(f"acl grant --user {WORKLOAD} --operation Describe --group storm")
        # Without the metadata, librdkafka would send no Produce and no Fetch.
        self.administer(f"acl grant --user {GUEST} --operation Describe --topic {PLAIN} "
                        "--group storm")
        # A node that does not know a user yet would refuse the login for good.
        self.until("all nodes have the ACLs",
                   lambda: all(map(self.has_guest_acls, self.addresses.values())))

    def has_guest_acls(self, address):
        line = [self.thalweg, "acl", "list", "--group", "storm", "--bootstrap-server", address]
        return GUEST in subprocess.check_output([*line, *self.admin_options], text=True)

    def change_topic_acls(self, verb, pattern):
        self.administer(f"acl {verb} --user {WORKLOAD} --operation Read --operation Write "
                        f"{pattern} {PLAIN} {pattern} {TRANSACTIONAL}")

    def replace_acls(self):
        """Replaces literal ACLs by prefixed ones, or back. One of them exists at all times."""
        self.await_healthy()
        self.change_topic_acls("grant", self.patterns[1])
        self.change_topic_acls("revoke", self.patterns[0])
        self.patterns.reverse()

    def check_audit_logs(self):
        """Checks that only the guest was denied, and that no login has failed."""
        lines = [line for path in self.files.glob("audit*")
                 for line in path.read_text().splitlines() if line.endswith("}")]
        events = [json.loads(line) for line in lines]
        denied = {(it["principal"], it["operation"]) for it in events if it["event"] == "denied"}
        assert denied == {(f"User:{GUEST}", "Read"), (f"User:{GUEST}", "Write")}, denied
        # A kill or a timeout can interrupt a TLS handshake.
        failed = [it for it in events if it["event"] == "login_failed" and it["via"] != "TLS"]
        assert not failed, failed[:3]


def settings(cluster, user=WORKLOAD):
    return {**cluster.login_settings(user), "bootstrap.servers": cluster.servers, "log_level": 0,
            "retry.backoff.ms": 20, "reconnect.backoff.max.ms": 300}


def write_plain(cluster, stop):
    """Returns the partition and offset of each acknowledged value.

    The offset is None if librdkafka has inferred the success of a batch from that of a later one.
    """
    acknowledged, errors = {}, []

    def on_delivery(error, message):
        if error:
            errors.append(error)
        else:
            acknowledged[int(message.value())] = message.partition(), message.offset()

    producer = Producer({**settings(cluster), "enable.idempotence": True, "linger.ms": 2})
    numbers = itertools.count()
    while not stop.wait(PACE_S):
        for number in itertools.islice(numbers, 12):
            producer.produce(PLAIN, b"%d" % number, partition=number % PARTITIONS,
                             on_delivery=on_delivery)
        producer.poll(0)
    assert producer.flush(TIMEOUT_S) == 0, "some records were never acknowledged"
    assert not errors, errors[:3]
    return acknowledged


def retried(call):
    while True:
        try:
            return call(TIMEOUT_S)
        except KafkaException as failure:
            if not failure.args[0].retriable():
                raise


def write_transactions(cluster, stop, committed):
    """Writes its number to every partition in each transaction. Appends the committed numbers."""
    producer = Producer({**settings(cluster), "transactional.id": "storm", "linger.ms": 1,
                         "transaction.timeout.ms": 300_000})
    retried(producer.init_transactions)
    for number in itertools.count():
        if stop.wait(PACE_S):
            return
        producer.begin_transaction()
        for partition in range(PARTITIONS):
            producer.produce(TRANSACTIONAL, b"%d" % number, partition=partition)
        if number % 5 == 4:
            producer.flush(TIMEOUT_S)
            retried(producer.abort_transaction)
        else:
            retried(producer.commit_transaction)
            committed.append(number)


def await_commits(writer, committed):
    """Waits for further commits. A short storm may leave the producer little time for any."""
    count = len(committed) + 10
    wait_for("transactions resume", lambda: len(committed) > count or writer.done())


def try_without_acls(cluster, stop):
    """Writes and reads as the guest. Returns how often each was refused."""
    def count(kind, error):
        assert error, f"an unauthorized {kind} has succeeded"
        refused[kind] += error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED

    refused = collections.Counter()
    consumer = Consumer({**settings(cluster, GUEST), "group.id": "storm",
                         "enable.auto.commit": False})
    for partition in itertools.cycle(range(PARTITIONS)):
        if stop.is_set():
            break
        # After a refusal, a librdkafka producer rejects further records by itself.
        producer = Producer({**settings(cluster, GUEST), "message.timeout.ms": 1_000})
        producer.produce(PLAIN, b"-1", partition=partition,
                         on_delivery=lambda error, _: count("write", error))
        producer.flush(TIMEOUT_S)
        # librdkafka reports a refused Fetch once for each assignment.
        consumer.assign([TopicPartition(PLAIN, partition, 0)])
        if (message := consumer.poll(0.5)) is not None:
            count("read", message.error())
        stop.wait(POLL_S)
    consumer.close()
    return refused


def read(cluster, topic):
    """The committed values by partition and offset."""
    consumer = Consumer({**settings(cluster), "group.id": "storm", "enable.partition.eof": True,
                         "enable.auto.commit": False, "auto.offset.reset": "error"})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    values, ended = {}, set()
    while len(ended) < PARTITIONS:
        message = consumer.poll(TIMEOUT_S)
        assert message is not None, f"{topic}: only partitions {ended} were read to their end"
        if not message.error():
            values[message.partition(), message.offset()] = int(message.value())
        elif message.error().code() == KafkaError._PARTITION_EOF:
            ended.add(message.partition())
        else:
            raise KafkaException(message.error())
    consumer.close()
    return values


def change_config(cluster, dice):
    admin = AdminClient(settings(cluster, "admin"))
    key, values = dice.choice([("min.insync.replicas", "12"), ("flush.messages", ["1", "1000"])])
    entry = ConfigEntry(key, dice.choice(values), incremental_operation=AlterConfigOpType.SET)
    name = dice.choice([PLAIN, TRANSACTIONAL])
    topic = ConfigResource("topic", name, incremental_configs=[entry])
    cluster.await_healthy()
    admin.incremental_alter_configs([topic])[topic].result(TIMEOUT_S)


def inject(cluster, fault, dice):
    node, duration = dice.choice(cluster.nodes), dice.uniform(0, 2)
    print(f"{fault}: node {node} for {duration:.1f} s", flush=True)
    if fault == "config":
        change_config(cluster, dice)
    elif fault == "acls":
        cluster.replace_acls()
    elif fault == "pause":
        cluster.processes[node].send_signal(signal.SIGSTOP)
        time.sleep(duration + 1)
        cluster.processes[node].send_signal(signal.SIGCONT)
    else:
        if fault == "empty":
            cluster.await_healthy()
        nodes = cluster.nodes if fault == "kill all" else [node]
        cluster.end(nodes, signal.SIGTERM if fault == "stop" else signal.SIGKILL)
        if fault == "empty":
            shutil.rmtree(cluster.data(node))
        time.sleep(duration)
        for each in nodes:
            cluster.start(each)
        # A process that has only just started cannot handle SIGTERM yet.
        cluster.await_healthy()


def check_plain(cluster, acknowledged):
    values = read(cluster, PLAIN)
    assert sorted(values.values()) == sorted(acknowledged), \
        f"{len(acknowledged)} acknowledged, {len(values)} read"
    assert all(value == offset * PARTITIONS + partition
               for (partition, offset), value in values.items()), "records are out of order"
    located = {value: place for value, place in acknowledged.items() if place[1] is not None}
    wrong = [(value, place) for value, place in located.items() if values.get(place) != value]
    assert not wrong, f"acknowledged with another offset: {wrong[:10]}"
    inferred = len(acknowledged) - len(located)
    print(f"{inferred} acknowledgements had no offset")
    assert inferred < len(acknowledged) / 100, "too many acknowledgements have no offset"


def check_transactions(cluster, committed):
    """The last markers may be written after the producer was told of its commit."""
    deadline = time.monotonic() + TIMEOUT_S
    expected = dict.fromkeys(range(PARTITIONS), committed)
    while True:
        found = collections.defaultdict(list)
        for (partition, _), value in sorted(read(cluster, TRANSACTIONAL).items()):
            found[partition].append(value)
        for partition, values in found.items():
            assert values == committed[:len(values)], f"partition {partition}: {values}"
        if found == expected:
            return
        assert time.monotonic() < deadline, "a committed transaction cannot be read"


def parse_arguments():
    parser = argparse.ArgumentParser()
    parser.add_argument("thalweg")
    parser.add_argument("folder")
    parser.add_argument("--nodes", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=20)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--secured", action="store_true")
    return parser.parse_args()


def main():
    given = parse_arguments()
    print(f"seed {given.seed}")
    dice, stop = random.Random(given.seed), threading.Event()
    faults = ["kill", "stop", "pause", "kill all", "config"] + ["acls"] * given.secured
    kind = SecuredStormCluster if given.secured else StormCluster
    cluster = kind(given.thalweg, given.folder, given.nodes, ["--shards", "2"])
    with cluster, ThreadPoolExecutor() as pool:
        cluster.await_healthy()
        admin = AdminClient(settings(cluster, "admin"))
        topics = [NewTopic(name, PARTITIONS, 3) for name in (PLAIN, TRANSACTIONAL)]
        for created in admin.create_topics(topics).values():
            created.result(TIMEOUT_S)
        if given.secured:
            cluster.add_users()
            guest = pool.submit(try_without_acls, cluster, stop)
        committed = []
        producer = pool.submit(write_plain, cluster, stop)
        transactor = pool.submit(write_transactions, cluster, stop, committed)
        try:
            end = time.monotonic() + given.seconds
            while time.monotonic() < end:
                for fault in dice.sample(faults, len(faults)):
                    inject(cluster, fault, dice)
            errors = [line for node in cluster.nodes for line in cluster.log(node)
                      if " ERROR " in line]
            inject(cluster, "empty", dice)
            await_commits(transactor, committed)
        finally:
            stop.set()
        acknowledged = producer.result()
        transactor.result()
        assert len(acknowledged) > 1_000 and len(committed) > 10, "too little was written"
        check_plain(cluster, acknowledged)
        check_transactions(cluster, committed)
        cluster.await_healthy()
        cluster.verify()
        assert not errors, "\n".join(errors)
        if given.secured:
            refused = guest.result()
            print(f"{refused['write']} writes and {refused['read']} reads were refused")
            assert refused["write"] > 0 and refused["read"] > 0, "the guest was not refused"
            cluster.check_audit_logs()
    print(f"{len(acknowledged)} records and {len(committed)} transactions, each read once")


if __name__ == "__main__":
    main()
