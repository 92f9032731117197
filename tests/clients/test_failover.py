"""Producers under faults, with pytest and confluent-kafka. Only the idempotent ones pass.

    thalweg run --nodes 3 --topic numbers:1 --fault kill -- pytest -k idempotent test_failover.py
    thalweg run --nodes 3 --topic numbers:1 -- pytest -k chosen_lines test_failover.py
"""

import os
import subprocess
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
TOPIC = "numbers"
WRITE_SECONDS = 20
#: The last record. It is written after all others are acknowledged, so no duplicate follows it.
END = b"end"


def test_an_idempotent_producer_writes_each_record_once() -> None:
    producer = Producer({**CLUSTER, "enable.idempotence": True})

    count = write_numbers(producer)
    write(producer, END)

    assert read_numbers() == list(range(count))


def test_faults_at_chosen_lines_lose_no_record() -> None:
    producer = Producer({**CLUSTER, "enable.idempotence": True})
    write(producer, b"0")

    for number, fault in enumerate(["kill", "pause", "slow", "restart"], start=1):
        subprocess.run(["thalweg", "fault", fault, "--leader-of", f"{TOPIC}:0"], check=True)
        write(producer, str(number).encode())
    write(producer, END)

    assert read_numbers() == [0, 1, 2, 3, 4]


def test_a_producer_without_retries_delivers_every_record() -> None:
    # With the default timeouts, a request would outlast a pause of the broker.
    producer = Producer({**CLUSTER, "enable.idempotence": False, "retries": 0,
                         "socket.timeout.ms": 3000, "request.timeout.ms": 3000})

    write_numbers(producer)


def write_numbers(producer: Producer) -> int:
    """Writes 0, 1, 2 and so on, and returns how many it wrote."""
    print("writing", flush=True)
    count, deadline = 0, time.monotonic() + WRITE_SECONDS
    while time.monotonic() < deadline:
        write(producer, str(count).encode())
        count += 1
        time.sleep(0.02)
    print(f"wrote {count} records", flush=True)
    return count


def write(producer: Producer, value: bytes) -> None:
    errors: list[KafkaError | None] = []
    producer.produce(TOPIC, value, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0, "no delivery report"
    assert errors[0] is None, f"delivery failed: {errors[0]}"


def read_numbers() -> list[int]:
    consumer = Consumer({**CLUSTER, "group.id": "reader", "enable.auto.commit": False})
    consumer.assign([TopicPartition(TOPIC, 0, OFFSET_BEGINNING)])
    numbers: list[int] = []
    try:
        while (message := consumer.poll(60)) is not None:
            assert message.error() is None, message.error()
            if message.value() == END:
                return numbers
            numbers.append(int(message.value() or b""))
        raise TimeoutError(f"no record after the first {len(numbers)}")
    finally:
        consumer.close()
