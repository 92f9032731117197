"""Distributed Kafka Connect: one of two workers is killed while a source and a sink are at work.

distributed.py BOOTSTRAP JARS

A file that grows goes into a topic line by line, exactly once, and from there into another file. The
worker that reads it is killed with -9. The topic then has each line once and in order; the sink has
every line, and may have repeated some.
"""

import shutil
import sys
import tempfile
import threading
import time
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition

from harness import wait_for
from workers import Worker, tell

TOPIC = "lines"
STEP = 1_000
bootstrap, jars = sys.argv[1:3]


class Writer(threading.Thread):
    """Adds lines to a file until it is stopped."""

    def __init__(self, path):
        super().__init__(daemon=True)
        self.path = path
        self.lines = []
        self.stopped = threading.Event()

    def run(self):
        with self.path.open("a") as file:
            while not self.stopped.is_set():
                for _ in range(10):
                    self.lines.append(f"line {len(self.lines)}")
                    file.write(self.lines[-1] + "\n")
                file.flush()
                time.sleep(0.01)  # a log file grows, it does not explode

    def stop(self):
        self.stopped.set()
        self.join()


def committed():
    """All lines of the topic, without those of aborted transactions."""
    reader = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused",
                       "isolation.level": "read_committed", "enable.partition.eof": True})
    reader.assign([TopicPartition(TOPIC, 0, 0)])
    found = []
    while True:
        message = reader.poll(30)
        assert message is not None, "the topic's end was not reached"
        if message.error():
            break
        found.append(message.value().decode())
    reader.close()
    return found


def copy(folder, workers):
    source, sink = folder / "in", folder / "out"
    sink.touch()
    writer = Writer(source)
    writer.start()
    plain = "org.apache.kafka.connect.storage.StringConverter"
    settings = {"bootstrap.servers": bootstrap, "key.converter": plain, "value.converter": plain}
    workers += [Worker(folder, jars, "copiers", settings) for _ in range(2)]
    workers[0].connect("source", {
        "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
        "file": str(source), "topic": TOPIC, "exactly.once.support": "required",
        "topic.creation.default.partitions": 1, "topic.creation.default.replication.factor": -1})
    workers[0].connect("sink", {
        "connector.class": "org.apache.kafka.connect.file.FileStreamSinkConnector",
        "file": str(sink), "topics": TOPIC, "consumer.override.isolation.level": "read_committed"})

    def arrived():
        return set(sink.read_text().splitlines())

    wait_for("lines arrive", lambda: len(arrived()) > STEP)
    wait_for("both workers are in the group", lambda: len(
        {workers[0].runs_at(name) for name in ("source", "sink")} - {None}) == 2)
    place = workers[0].runs_at("source")
    killed, left = sorted(workers, key=lambda worker: worker.address != place)
    killed.kill()
    so_far = len(writer.lines)
    wait_for("the other worker goes on", lambda: len(arrived()) > so_far + STEP)
    assert left.runs_at("source") == left.runs_at("sink") == left.address
    writer.stop()
    wait_for("all lines arrive", lambda: len(arrived()) >= len(writer.lines))
    assert arrived() == set(writer.lines), "the sink has lines that nobody wrote"
    assert committed() == writer.lines, "the topic is not what the file is"
    left.stop()
    print(f"distributed: PASSED: {len(writer.lines)} lines, each once in the topic")


def main():
    folder, workers = Path(tempfile.mkdtemp(prefix="thalweg-connect.")), []
    try:
        copy(folder, workers)
    except BaseException:
        tell(workers)
        raise
    finally:
        for worker in workers:
            worker.kill()
        shutil.rmtree(folder)


main()
