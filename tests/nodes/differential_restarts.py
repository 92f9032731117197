"""The part of the differential test that restarts the brokers: removed keys and producer ids.

    differential_restarts.py THALWEG FOLDER KAFKA_JARS
"""

import json
import shutil
import signal
import struct
import subprocess
import sys

from harness import SingleNode
from kafka_nodes import Kafka
from last_copy import init_producer
from raw_client import Connection, array, frame, number_at, string

DEFAULTS = {"log.retention.ms": 2_592_000_000, "log.cleanup.policy": "compact"}
PRODUCER_FENCED = 90


def connect(broker):
    return Connection(int(broker.addresses[1].split(":")[1]))


def topic_config(broker, key):
    """Returns the value and its source, or None until the broker knows the topic."""
    with connect(broker) as connection:
        resource = b"\2" + string("t") + array([string(key)])
        response = connection.call(frame(32, 1, array([resource]) + b"\0"))
    if number_at(response, 8) != 0:
        return None
    rest = response.split(string(key))[1]
    length = number_at(rest, 0)
    return rest[2:2 + length].decode(), rest[3 + length]


def configs(broker):
    return [broker.until("the topic exists", lambda key=key: topic_config(broker, key))
            for key in ("retention.ms", "cleanup.policy")]


def commit(broker, producer):
    with connect(broker) as connection:
        request = frame(26, 2, string("tx") + struct.pack(">qh?", *producer, True))
        return number_at(connection.call_loaded(request, 4), 4)


def stop(broker):
    broker.processes[1].send_signal(signal.SIGTERM)
    broker.processes[1].wait(60)


def accept_built_in_defaults(broker):
    """Unlike Kafka, Thalweg refuses to lose a default that keeps a topic's records."""
    broker.start(1)
    assert broker.processes[1].wait(60) == 78
    broker.options += ["--override=log.retention.hours=168", "--override=log.cleanup.policy=delete"]
    broker.start(1)
    broker.await_ready()
    stop(broker)
    broker.options.clear()


def play(broker, defaults):
    """Removes the defaults and moves the directory. Returns what a client has seen."""
    broker.await_ready()
    broker.run("topic", "create", "t", "--partitions", 1)
    seen = {"configured": configs(broker)}
    first = init_producer(broker)
    stop(broker)
    defaults.clear()
    if isinstance(broker, SingleNode):
        accept_built_in_defaults(broker)
    shutil.copytree(shutil.move(broker.data(1), f"{broker.folder}/former"), broker.data(1))
    broker.start(1)
    broker.await_ready()
    second = init_producer(broker)
    return {**seen, "removed": configs(broker), "keeps its id": first[0] == second[0],
            "epochs": [first[1], second[1]], "old commit": commit(broker, first)}


def commit_with_a_replaced_id(broker):
    first = init_producer(broker)
    stop(broker)
    subprocess.run([broker.thalweg, "cluster", "recover", "--restored", "--execute",
                    "--data-dir", broker.data(1)], check=True)
    broker.start(1)
    broker.await_ready()
    assert init_producer(broker)[0] != first[0]
    return commit(broker, first)


def main(thalweg, folder, jars):
    with Kafka(thalweg, f"{folder}/kafka", 1, jars, DEFAULTS) as kafka:
        expected = play(kafka, kafka.overrides)
    options = [f"--override={key}={value}" for key, value in DEFAULTS.items()]
    with SingleNode(thalweg, folder, options) as ours:
        found = play(ours, ours.options)
        assert found == expected, f"Kafka: {expected}, Thalweg: {found}"
        assert commit_with_a_replaced_id(ours) == expected["old commit"] == PRODUCER_FENCED
    print(json.dumps(found))


main(*sys.argv[1:])
