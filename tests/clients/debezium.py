"""Debezium reads a real PostgreSQL into topics, and is killed and started again in the middle.

debezium.py BOOTSTRAP JARS PLUGINS    (PLUGINS is a folder with Debezium's connector)

Rows are there before, and others are added, changed and deleted all the time. Then the topic has the
history of each row without a gap and without a repetition, and the newest state is that of the table.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections import defaultdict
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, TopicPartition

from harness import free_port, wait_for
from workers import Worker, tell

TOPIC = "shop.public.items"
PARTITIONS = 3
BEFORE = 500  # rows that the first snapshot finds
STEP = 500
bootstrap, jars, plugins = sys.argv[1:4]


class Postgres:
    """A server in a folder of its own, as a user who is not root, which it refuses."""

    def __init__(self, folder):
        self.port = free_port()
        self.folder = folder / "postgres"
        self.folder.mkdir()
        self.programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
        self.user = {"user": "postgres", "group": "postgres", "extra_groups": []} \
            if os.getuid() == 0 else {}
        if self.user:
            folder.chmod(0o711)
            shutil.chown(self.folder, "postgres")
        data = self.folder / "data"
        self.log = (folder / "postgres.log").open("w")
        self.run("initdb", "-D", data, "-U", "test", "-A", "trust", "--no-sync")
        self.process = self.start(
            "postgres", "-D", data, "-p", self.port, "-k", self.folder, "-c", "wal_level=logical",
            "-c", "listen_addresses=127.0.0.1", "-c", "fsync=off")
        wait_for("PostgreSQL is ready", lambda: self.start(
            "pg_isready", "-q", "-h", self.folder, "-p", self.port).wait() == 0)

    def start(self, program, *arguments, **options):
        options = {"stdout": self.log, "stderr": self.log, "text": True, "cwd": "/"} | options
        return subprocess.Popen([self.programs / program, *map(str, arguments)],
                                **options, **self.user)

    def run(self, program, *arguments):
        assert self.start(program, *arguments).wait() == 0, f"{program} failed"

    def session(self, *arguments, **options):
        return self.start("psql", "-q", "-t", "-A", "-v", "ON_ERROR_STOP=1", "-U", "test", "-d",
                          "postgres", "-h", self.folder, "-p", self.port, *arguments, **options)

    def query(self, text):
        session = self.session("-c", text, stdout=subprocess.PIPE)
        rows = session.communicate()[0].splitlines()
        assert session.returncode == 0, f"PostgreSQL refuses {text}"
        return rows

    def stop(self):
        self.process.terminate()
        self.process.wait()
        self.log.close()


class Writer(threading.Thread):
    """Each round adds a row, changes one twice and deletes one, each in a transaction."""

    def __init__(self, postgres):
        super().__init__(daemon=True)
        self.session = postgres.session(stdin=subprocess.PIPE)
        self.rounds = 0
        self.stopped = threading.Event()

    def run(self):
        while not self.stopped.is_set():
            row = BEFORE + self.rounds
            self.session.stdin.write(
                f"INSERT INTO items VALUES ({row}, 1);\n"
                f"UPDATE items SET version = 2 WHERE id = {row};\n"
                f"UPDATE items SET version = 3 WHERE id = {row};\n"
                + (f"DELETE FROM items WHERE id = {row};\n" if row % 5 == 0 else ""))
            self.session.stdin.flush()
            self.rounds += 1
            time.sleep(0.005)  # people buy things one after another

    def stop(self):
        self.stopped.set()
        self.join()
        self.session.stdin.close()
        assert self.session.wait() == 0, "the writer's session failed"


class Reader:
    """The history of each row, as far as it was committed."""

    def __init__(self):
        self.rows = defaultdict(list)
        self.ends = set()
        self.consumer = Consumer({
            "bootstrap.servers": bootstrap, "group.id": "unused", "enable.partition.eof": True,
            "isolation.level": "read_committed"})
        self.consumer.assign([TopicPartition(TOPIC, at, 0) for at in range(PARTITIONS)])

    def read(self):
        for message in self.consumer.consume(1_000, 0.1):
            if message.error():
                if message.error().code() == KafkaError._PARTITION_EOF:
                    self.ends.add(message.partition())
                continue  # before the first record there is no topic
            key = json.loads(message.key())["id"]
            after = message.value() and json.loads(message.value())["after"]
            self.rows[key].append(after and after["version"])

    def changes(self):
        self.read()
        return sum(map(len, self.rows.values()))

    def has(self, row, version):
        self.read()
        return version in self.rows[row]

    def is_at_end(self):
        self.read()
        return len(self.ends) == PARTITIONS


def expected(row):
    """The deletion is followed by a tombstone, for compaction."""
    if row < BEFORE:
        return [0]
    return [1, 2, 3] + ([None, None] if row % 5 == 0 else [])


def follow(folder, workers, postgres):
    postgres.query("CREATE TABLE items (id int PRIMARY KEY, version int)")
    postgres.query(f"INSERT INTO items SELECT id, 0 FROM generate_series(0, {BEFORE - 1}) id")
    converter = "org.apache.kafka.connect.json.JsonConverter"
    worker = Worker(folder, jars, "shop", {
        "bootstrap.servers": bootstrap, "plugin.path": plugins,
        "key.converter": converter, "key.converter.schemas.enable": False,
        "value.converter": converter, "value.converter.schemas.enable": False})
    workers.append(worker)
    worker.connect("shop", {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "plugin.name": "pgoutput", "topic.prefix": "shop", "table.include.list": "public.items",
        "database.hostname": "127.0.0.1", "database.port": postgres.port,
        "database.user": "test", "database.password": "unused", "database.dbname": "postgres",
        "exactly.once.support": "required",
        "topic.creation.default.partitions": PARTITIONS,
        "topic.creation.default.replication.factor": -1,
        "topic.creation.default.cleanup.policy": "compact"})
    reader = Reader()
    wait_for("the snapshot arrives", lambda: reader.has(BEFORE - 1, 0))
    writer = Writer(postgres)
    writer.start()
    wait_for("changes arrive", lambda: reader.has(BEFORE + STEP, 3))
    worker.kill()
    worker.start()
    last = BEFORE + writer.rounds + STEP
    wait_for("changes arrive again", lambda: reader.has(last, 3))
    writer.stop()
    count = BEFORE + writer.rounds
    reader = Reader()
    wait_for("all changes arrive", lambda: reader.changes() >= sum(
        len(expected(row)) for row in range(count)))
    worker.stop()
    compare(postgres, count)


def compare(postgres, count):
    reader = Reader()
    wait_for("the topic is read whole", reader.is_at_end)
    for row in range(count):
        assert reader.rows[row] == expected(row), f"row {row}: {reader.rows[row]}"
    assert len(reader.rows) == count, "there are rows that nobody wrote"
    table = dict(map(int, line.split("|")) for line in postgres.query("SELECT * FROM items"))
    newest = {row: history[-1] for row, history in reader.rows.items() if history[-1] is not None}
    assert table == newest, "the newest states are not those of the table"
    print(f"debezium: PASSED: {count} rows, each change once")


def main():
    folder, workers, postgres = Path(tempfile.mkdtemp(prefix="thalweg-debezium.")), [], None
    try:
        postgres = Postgres(folder)
        follow(folder, workers, postgres)
    except BaseException:
        tell(workers)
        raise
    finally:
        for worker in workers:
            worker.kill()
        if postgres:
            postgres.stop()
        shutil.rmtree(folder)


main()
