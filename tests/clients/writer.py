"""librdkafka writes numbers, at a steady pace, until its input ends.

writer.py BOOTSTRAP TOPIC PARTITIONS

Each partition gets 0, 1, 2 and so on, one every 10 ms, whatever becomes of those before. A line for
each that is acknowledged: its partition, the number, and the time in microseconds. With
DEFAULT_SETTINGS in the environment it keeps the client's own timeouts and backoffs.

With KEY_BYTES, each record has a key of that size, and its line ends with the time at which it was
sent. With ACKS_ONE, the producer uses acks=1, and so is not idempotent.
"""

import os
import select
import sys
import time
from functools import partial

from confluent_kafka import Producer

PACE_S = 0.01
KEY = bytes(int(os.environ["KEY_BYTES"])) if "KEY_BYTES" in os.environ else None

bootstrap, topic, partitions = sys.argv[1], sys.argv[2], int(sys.argv[3])


def told(sent, failed, message):
    if failed is not None:
        sys.exit(f"{topic}: a record was given up: {failed}")
    now = time.time_ns() // 1_000
    times = now if KEY is None else f"{now} {sent}"
    sys.stdout.write(f"{message.partition()} {message.value().decode()} {times}\n")


def main():
    settings = {"bootstrap.servers": bootstrap, "enable.idempotence": True, "linger.ms": 0}
    if "ACKS_ONE" in os.environ:
        settings |= {"enable.idempotence": False, "acks": 1}
    tuned = {
        # By default a leader that says nothing is waited for 60 s, a machine that is gone 30 s.
        "socket.timeout.ms": 1_000,
        "socket.connection.setup.timeout.ms": 1_000,
        # By default what was refused, as another node leads now, is sent there after 100 ms.
        "retry.backoff.ms": 10,
    }
    sender = Producer(settings if "DEFAULT_SETTINGS" in os.environ else settings | tuned)
    number, due = 0, time.monotonic()
    while not select.select([sys.stdin], [], [], 0)[0]:
        report = partial(told, time.time_ns() // 1_000)
        for partition in range(partitions):
            sender.produce(topic, b"%d" % number, KEY, partition=partition, on_delivery=report)
        number += 1
        due += PACE_S
        sender.poll(0)
        while (left := due - time.monotonic()) > 0:
            sender.poll(left)
        sys.stdout.flush()
    if sender.flush(60) > 0:
        sys.exit(f"{topic}: not everything was acknowledged")


main()
