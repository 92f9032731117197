"""librdkafka writes compressed numbers with timestamps and headers, until its input ends.

stamped_writer.py BOOTSTRAP TOPIC FIRST

The partitions 0 to 3 use gzip, snappy, lz4 and zstd, and each gets FIRST, FIRST + 1 and so on. A
line for each acknowledged record has its partition, number, offset and timestamp. The timestamp is
that of the sending, less a minute, so that no broker's clock gives the same.
"""

import functools
import select
import sys
import time

from confluent_kafka import KafkaError, Message, Producer

CODECS = ["gzip", "snappy", "lz4", "zstd"]
PACE_S = 0.1
#: librdkafka sends a batch uncompressed unless compression makes it smaller.
PADDING = b"." * 300


def report(timestamp: int, error: KafkaError | None, message: Message) -> None:
    """After a retry, the message has its batch's timestamp from Kafka's response, not its own."""
    if error is not None:
        sys.exit(f"a record was given up: {error}")
    print(message.partition(), int(message.value() or b""), message.offset(), timestamp)


def main(bootstrap: str, topic: str, first: str) -> None:
    producers = [Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True,
                           "compression.type": codec, "linger.ms": 300,
                           "reconnect.backoff.max.ms": 500}) for codec in CODECS]
    number = int(first)
    while not select.select([sys.stdin], [], [], PACE_S)[0]:
        for partition, producer in enumerate(producers):
            timestamp = time.time_ns() // 10**6 - 60_000
            producer.produce(topic, b"%d" % number, partition=partition, timestamp=timestamp,
                             on_delivery=functools.partial(report, timestamp),
                             headers=[("number", b"%d" % number), ("padding", PADDING)])
            producer.poll(0)
        number += 1
        sys.stdout.flush()
    if any(producer.flush(90) for producer in producers):
        sys.exit(f"{topic}: not everything was acknowledged")


if __name__ == "__main__":
    main(*sys.argv[1:])
