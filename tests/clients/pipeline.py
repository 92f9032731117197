"""librdkafka as the producers and consumers of tests/nodes/slow_clients.py.

    pipeline.py BOOTSTRAP CLIENT...

Each CLIENT is `NAME=VALUE,...` with the fields of `Producer` or `Consumer` in
tests/nodes/slow_pipelines.py. A setting that is 0 keeps the library's default. The clients run
until the process is killed, and print a line for each record, with Unix times in microseconds:

    acked CLIENT_ID PARTITION OFFSET SENT NOW
    got CLIENT_ID PARTITION OFFSET SLEEP_MS NOW

java/Pipeline.java and go/pipeline do the same with their libraries.
"""

import os
import random
import sys
import threading
import time
from functools import partial
from typing import Any

from confluent_kafka import Consumer, KafkaError, Message, Producer

Fields = dict[str, str]
VALUE = b"x" * 100


def now_us() -> int:
    return time.time_ns() // 1000


def report(*words: object) -> None:
    # One write keeps the lines of several threads apart.
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def settings(client: Fields, optional: dict[str, str]) -> dict[str, Any]:
    given = {key: client[field] for key, field in optional.items() if client[field] != "0"}
    return {"bootstrap.servers": sys.argv[1], "client.id": client["id"], **given}


def acked(client_id: str, sent_us: int, error: KafkaError | None, record: Message) -> None:
    assert error is None, f"{client_id}: {error}"
    report("acked", client_id, record.partition(), record.offset(), sent_us, now_us())


def produce(client: Fields) -> None:
    connect = partial(Producer, settings(client, {"linger.ms": "linger_ms"}))
    producer, due = connect(), time.monotonic()
    while True:
        is_hot = random.randrange(100) < int(client["hot_percent"])
        key = "hot" if is_hot else str(random.randrange(1 << 30))
        sent_us = now_us()
        error_ms = int(client["clock_ms"]) - random.randint(0, int(client["event_age_ms"]))
        producer.produce(client["topic"], VALUE, key, timestamp=sent_us // 1000 + error_ms,
                         on_delivery=partial(acked, client["id"], sent_us))
        if client["after_record"] != "nothing":
            producer.flush()
        if client["after_record"] == "close":
            producer.close()
            producer = connect()
        due = max(due + 1 / int(client["rate"]), time.monotonic())
        producer.poll(0)
        while (left := due - time.monotonic()) > 0:
            producer.poll(max(left, 0.001))


def consume(client: Fields) -> None:
    group = {"group.id": client["id"], "auto.offset.reset": client["start"]}
    consumer = Consumer(settings(client, {"fetch.min.bytes": "min_bytes"}) | group)
    consumer.subscribe([client["topic"]])
    count = 0
    while True:
        record = consumer.poll(1)
        if record is not None and not record.error():
            count += 1
            sleep_ms = int(client["sleep_ms"]) if count > int(client["prompt_records"]) else 0
            report("got", client["id"], record.partition(), record.offset(), sleep_ms, now_us())
            time.sleep(sleep_ms / 1000)


def end_process(failure: threading.ExceptHookArgs) -> None:
    threading.__excepthook__(failure)
    os._exit(1)


if __name__ == "__main__":
    threading.excepthook = end_process
    for argument in sys.argv[2:]:
        fields = dict(it.split("=") for it in argument.split(","))
        threading.Thread(target=produce if "rate" in fields else consume, args=[fields]).start()
