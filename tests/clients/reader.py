"""A member of a consumer group reads what a writer writes, until its input ends.

reader.py BOOTSTRAP TOPIC

A line for each record: its partition and the number in it; see writer.py. What was read and not yet
committed when another member takes over is read again, and nothing is passed over.
"""

import select
import sys

from confluent_kafka import Consumer, KafkaError

bootstrap, topic = sys.argv[1:3]


def main():
    reader = Consumer({
        "bootstrap.servers": bootstrap,
        "group.id": f"readers of {topic}",
        "auto.offset.reset": "earliest",
        "auto.commit.interval.ms": 500,
        "socket.timeout.ms": 2_000,
        "socket.connection.setup.timeout.ms": 1_000,
        # The default can deadlock when all brokers are down at once: librdkafka issue 5476.
        "metadata.recovery.strategy": "none",
    })
    reader.subscribe([topic])
    while not select.select([sys.stdin], [], [], 0)[0]:
        for message in reader.consume(1_000, 0.1):
            # A leader that is away is no reason to end; a lost place in the log is one.
            if message.error() is None:
                sys.stdout.write(f"{message.partition()} {message.value().decode()}\n")
            elif not message.error().retriable():
                print(message.error(), file=sys.stderr)
                if message.error().code() == KafkaError.NOT_COORDINATOR:
                    # librdkafka has given up asking where its partitions are to be read from.
                    reader.unsubscribe()
                    reader.subscribe([topic])
        sys.stdout.flush()
    reader.close()


main()
