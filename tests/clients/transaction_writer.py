"""librdkafka writes transactions to all partitions of a topic, until its input ends.

transaction_writer.py BOOTSTRAP TOPIC PARTITIONS FIRST

They are numbered from FIRST on, and every third is aborted. Transaction N writes the numbers 3 N,
3 N + 1 and 3 N + 2 to each partition, one every 10 ms: it is open nearly all the time, and what
befalls its client or a broker comes in its middle. A line for each whose end is known: its number,
1 if it was committed or 0 if it was aborted, and the time in microseconds. Of others the client has
not heard, or it was killed before it could tell. The transactional id is the topic's name.
PACE_MS in the environment replaces the 10 ms.
"""

import os
import select
import sys
import time

from confluent_kafka import KafkaException, Producer

RECORDS = 3
PACE_S = int(os.environ.get("PACE_MS", "10")) / 1e3

bootstrap, topic = sys.argv[1:3]
partitions, first = map(int, sys.argv[3:])


def begin():
    producer = Producer({
        "bootstrap.servers": bootstrap,
        "transactional.id": topic,
        "linger.ms": 0,
        # By default a leader that says nothing is waited for 60 s, a machine that is gone 30 s.
        "socket.timeout.ms": 2_000,
        "socket.connection.setup.timeout.ms": 1_000,
    })
    insist(producer.init_transactions)
    return producer


def insist(call):
    """What can be repeated is, as the library asks for it."""
    while True:
        try:
            return call()
        except KafkaException as error:
            if not error.args[0].retriable():
                raise
            print(call.__name__, "again:", error, file=sys.stderr, flush=True)


def write(producer, number):
    """Whether it was committed."""
    producer.begin_transaction()
    try:
        for record in range(number * RECORDS, (number + 1) * RECORDS):
            for partition in range(partitions):
                producer.produce(topic, b"%d" % record, partition=partition)
            due = time.monotonic() + PACE_S
            while (left := due - time.monotonic()) > 0:
                producer.poll(left)
        if number % 3 != 2:
            insist(producer.commit_transaction)
            return True
        # An abort drops what has not been sent yet, and there would be less to see.
        producer.flush()
    except KafkaException as error:
        if not error.args[0].txn_requires_abort():
            raise
        print(number, "has to be aborted:", error, file=sys.stderr, flush=True)
    insist(producer.abort_transaction)
    return False


def main():
    producer, number = begin(), first
    while not select.select([sys.stdin], [], [], 0)[0]:
        try:
            is_committed = write(producer, number)
            print(number, int(is_committed), time.time_ns() // 1_000, flush=True)
        except KafkaException as error:
            print(number, "has an end that is not known:", error, file=sys.stderr, flush=True)
            producer = begin()
        number += 1


main()
