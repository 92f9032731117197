"""Runs the cases of tests/nodes/secured.py with one client library.

    security.py librdkafka|kcat|aiokafka|kafka-python

Security.java, go/security and kafkajs/security.js do the same. Each line of the input is a case in
JSON, which starts at once. Each line of the output has a case's `id`, and `records` or `error`.

    action      `produce` sends record-0, record-1, ..., each after the last was acknowledged, and
                then end-COUNT. `consume` reads in a group until it has all of them, and commits.
    records     the least number to send, over `partitions` in turn, each with `padding` spaces
    until       if not empty, a file: the producer goes on at a slow pace until that exists
    persistent  whether failed connections are retried, instead of ending the case
    properties  further settings, under the library's own names

The other fields are the address, the names and the credentials.
"""

import asyncio
import contextlib
import gc
import itertools
import json
import logging
import os
import re
import ssl
import subprocess
import sys
import threading
import time
from types import SimpleNamespace

import aiokafka
import aiokafka.abc
import confluent_kafka
import kafka
from kafka.errors import KafkaTimeoutError
from kafka.net.sasl.oauth import AbstractTokenProvider

PACE_S = 0.05
POLL_MS = 100
TIMEOUT_S = 120
OUTPUT_LOCK = threading.Lock()


class ClientError(Exception):
    """A failure that the library reports without raising an exception."""


class ThreadLog(threading.local):
    """Each thread's warnings: the Python libraries only log why they could not connect."""

    text = ""

    def write(self, text):
        self.text += text


THREAD_LOG = ThreadLog()


def records_of(case):
    """Yields pairs of partition and value."""
    for number in itertools.count():
        if number >= case.records and (not case.until or os.path.exists(case.until)):
            case.records = number
            yield 0, f"end-{number}".encode()
            return
        yield number % case.partitions, f"record-{number}{' ' * case.padding}".encode()


def pause_s(case):
    return PACE_S if case.until else 0


class Received:
    """The distinct records that a consumer has read."""

    def __init__(self):
        self.numbers, self.count = set(), None

    def add(self, value):
        kind, number = value.decode().strip().split("-")
        if kind == "end":
            self.count = int(number)
        else:
            self.numbers.add(int(number))

    def is_complete(self):
        return len(self.numbers) == self.count


def librdkafka_settings(case):
    settings = {
        "bootstrap.servers": case.bootstrap, "client.id": case.client_id,
        "security.protocol": case.protocol, "sasl.mechanism": case.mechanism,
        "sasl.username": case.user, "sasl.password": case.password, "ssl.ca.location": case.ca,
        "ssl.certificate.location": case.certificate, "ssl.key.location": case.key}
    return {key: value for key, value in {**settings, **case.properties}.items() if value}


def confluent_settings(case):
    def on_error(error):
        # OpenSSL rejects an empty host name before it sends anything. librdkafka seems to pass one
        # when it drops a coordinator during a reconnect, and then looks the coordinator up again.
        if "ssl3 ext invalid servername" in error.str():
            return
        if not case.persistent and re.search("SSL|SASL", error.str()):
            raise ClientError(error)

    def on_throttle(event):
        case.throttle_ms = max(case.throttle_ms, event.throttle_time * 1_000)

    settings = {**librdkafka_settings(case), "logger": logging.getLogger(), "error_cb": on_error,
                "throttle_cb": on_throttle, "reconnect.backoff.max.ms": 1_000}
    if case.token:
        settings["oauth_cb"] = lambda _: (case.token, time.time() + 3_600)
    return settings


def confluent_produce(case):
    producer = confluent_kafka.Producer(
        {**confluent_settings(case), "enable.idempotence": True, "linger.ms": 0})
    for partition, value in records_of(case):
        errors = []
        producer.produce(case.topic, value, partition=partition,
                         on_delivery=lambda error, _, errors=errors: errors.append(error))
        while not errors:
            producer.poll(POLL_MS / 1_000)
        if errors[0]:
            raise ClientError(errors[0])
        time.sleep(pause_s(case))


def confluent_consume(case, received):
    consumer = confluent_kafka.Consumer({
        **confluent_settings(case), "group.id": case.group, "auto.offset.reset": "earliest",
        "enable.auto.commit": False, "fetch.wait.max.ms": POLL_MS})
    with contextlib.closing(consumer):
        consumer.subscribe([case.topic])
        while not received.is_complete():
            message = consumer.poll(POLL_MS / 1_000)
            if message is not None and message.error():
                raise ClientError(message.error())
            if message is not None:
                received.add(message.value())
        consumer.commit(asynchronous=False)


def kcat(case, words, text=b""):
    settings = librdkafka_settings(case)
    if case.token:
        # It has no way to be given a token, and can only make an unsigned one.
        settings["enable.sasl.oauthbearer.unsecure.jwt"] = "true"
        settings["sasl.oauthbearer.config"] = f"principal={case.user}"
    options = [word for key, value in settings.items() for word in ("-X", f"{key}={value}")]
    ended = subprocess.run(["kcat", *options, *words], input=text, capture_output=True,
                           check=False, timeout=TIMEOUT_S)
    if ended.returncode != 0:
        raise ClientError(ended.stderr.decode())
    return ended.stdout


def kcat_produce(case):
    kcat(case, ["-P", "-t", case.topic], b"".join(value + b"\n" for _, value in records_of(case)))


def kcat_consume(case, received):
    words = ["-G", case.group, "-X", "auto.offset.reset=earliest", "-c", str(case.records + 1)]
    for value in kcat(case, [*words, case.topic]).splitlines():
        received.add(value)


class Token(AbstractTokenProvider):
    def __init__(self, text):
        self.text = text

    def token(self):
        return self.text


class AsyncToken(aiokafka.abc.AbstractTokenProvider):
    def __init__(self, text):
        self.text = text

    async def token(self):
        return self.text


def python_settings(case, token_provider):
    """Returns the settings that aiokafka and kafka-python have in common."""
    settings = {"bootstrap_servers": case.bootstrap.split(","), "client_id": case.client_id,
                "security_protocol": case.protocol, **case.properties}
    if case.ca:
        settings["ssl_context"] = ssl.create_default_context(cafile=case.ca)
    if case.certificate:
        settings["ssl_context"].load_cert_chain(case.certificate, case.key)
    if case.mechanism:
        settings.update(sasl_mechanism=case.mechanism, sasl_plain_username=case.user,
                        sasl_plain_password=case.password,
                        sasl_oauth_token_provider=token_provider(case.token))
    return settings


def consumer_settings(case):
    return {"group_id": case.group, "auto_offset_reset": "earliest", "enable_auto_commit": False,
            "fetch_max_wait_ms": POLL_MS}


def kafka_python_producer(case):
    """Connects. The library retries a refused login until its timeout, which so starts short."""
    for seconds in itertools.count(1):
        try:
            return kafka.KafkaProducer(**python_settings(case, Token),
                                       bootstrap_timeout_ms=seconds * 1_000)
        except KafkaTimeoutError:
            if re.search(r"AuthenticationFailed|\[SSL|reset by|socket disconnected", THREAD_LOG.text):
                raise


def kafka_python_produce(case):
    producer = kafka_python_producer(case)
    try:
        for partition, value in records_of(case):
            producer.send(case.topic, value, partition=partition).get(TIMEOUT_S)
            time.sleep(pause_s(case))
    finally:
        producer.close(timeout=1)


def kafka_python_consume(case, received):
    consumer = kafka.KafkaConsumer(case.topic, **python_settings(case, Token),
                                   **consumer_settings(case))
    with contextlib.closing(consumer):
        while not received.is_complete():
            # The library loses its assignment if a poll times out during a rebalance.
            polled = consumer.poll(timeout_ms=TIMEOUT_S * 1_000)
            for record in itertools.chain(*polled.values()):
                received.add(record.value)
        consumer.commit()


async def aiokafka_produce(case):
    producer = aiokafka.AIOKafkaProducer(**python_settings(case, AsyncToken),
                                         enable_idempotence=True)
    try:
        await producer.start()
        for partition, value in records_of(case):
            await producer.send_and_wait(case.topic, value, partition=partition)
            await asyncio.sleep(pause_s(case))
    finally:
        await producer.stop()


async def aiokafka_consume(case, received):
    consumer = aiokafka.AIOKafkaConsumer(case.topic, **python_settings(case, AsyncToken),
                                         **consumer_settings(case))
    try:
        await consumer.start()
        while not received.is_complete():
            received.add((await consumer.getone()).value)
        await consumer.commit()
    finally:
        # The library cancels a fetch that is waiting to be retried, and lets that escape.
        with contextlib.suppress(asyncio.CancelledError):
            await consumer.stop()


LIBRARIES = {
    "librdkafka": (confluent_produce, confluent_consume),
    "kcat": (kcat_produce, kcat_consume),
    "kafka-python": (kafka_python_produce, kafka_python_consume),
    "aiokafka": (lambda case: asyncio.run(aiokafka_produce(case)),
                 lambda case, received: asyncio.run(aiokafka_consume(case, received))),
}


def run(case):
    produce, consume = LIBRARIES[sys.argv[1]]
    try:
        if case.action == "produce":
            produce(case)
            outcome = {"records": case.records}
        else:
            received = Received()
            consume(case, received)
            outcome = {"records": len(received.numbers)}
    except Exception as error:  # noqa: BLE001 (the caller judges every failure)
        outcome = {"error": f"{error!r} {THREAD_LOG.text}"}
    # A refused librdkafka producer keeps connecting until it is collected.
    gc.collect()
    with OUTPUT_LOCK:
        print(json.dumps({"id": case.id, "throttle_ms": case.throttle_ms, **outcome}), flush=True)


def main():
    logging.basicConfig(stream=THREAD_LOG, level=logging.WARNING, format="%(message)s")
    for line in sys.stdin:
        case = SimpleNamespace(**json.loads(line), throttle_ms=0)
        threading.Thread(target=run, args=[case], daemon=True).start()


main()
