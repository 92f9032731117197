"""A tenant that writes as fast as the cluster lets it, and its quota."""

import contextlib
import os
import struct
import threading
import time
from collections.abc import Iterator
from typing import Any

import machines
from brokers import PORT
from clients import QUIET
from confluent_kafka import Producer
from raw_client import Connection, array, frame, number_at, string

#: Its client id and its topic.
NAME = "tenant"
#: Two for each node.
PARTITIONS = 6
#: Each has its own connection to each node.
PRODUCERS = 3
RECORD = os.urandom(20_000)
#: The unacknowledged records of one producer for one partition. They add up to 36 MB.
IN_FLIGHT_MAX = 100
WINDOW_S = 5


class Tenant:
    def __init__(self, servers: str) -> None:
        # A window can exceed the quota by one request, so requests are small beside the quota.
        settings = {"bootstrap.servers": servers, "client.id": NAME, "log_level": QUIET,
                    "batch.size": 200_000}
        self.producers = [Producer(settings) for _ in range(PRODUCERS)]
        self.in_flight = {(it, partition): 0 for it in range(PRODUCERS)
                          for partition in range(PARTITIONS)}
        #: The time and the partition of each acknowledged record.
        self.acks: list[tuple[float, int]] = []

    @contextlib.contextmanager
    def writing(self) -> Iterator[None]:
        is_over = threading.Event()
        thread = threading.Thread(target=self.write, args=[is_over])
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()
            for producer in self.producers:
                producer.purge()
            self.producers.clear()

    def write(self, is_over: threading.Event) -> None:
        while not is_over.wait(0.01):
            for producer in self.producers:
                producer.poll(0)
            for place, count in self.in_flight.items():
                for _ in range(IN_FLIGHT_MAX - count):
                    self.send(place)

    def send(self, place: tuple[int, int]) -> None:
        def on_delivery(error: Any, _: Any) -> None:
            self.in_flight[place] -= 1
            if error is None:
                self.acks.append((time.time(), place[1]))

        self.in_flight[place] += 1
        self.producers[place[0]].produce(NAME, RECORD, partition=place[1], on_delivery=on_delivery)

    def rates(self, partitions: set[int], window: tuple[float, float]) -> tuple[float, float]:
        """Returns the bytes a second in `window`: the mean, and the highest of any WINDOW_S."""
        times = [at for at, partition in self.acks
                 if partition in partitions and window[0] <= at < window[1]]
        counts = (sum(first <= at < first + WINDOW_S for at in times) for first in times)
        return (len(times) * len(RECORD) / (window[1] - window[0]),
                max(counts, default=0) * len(RECORD) / WINDOW_S)


def set_quota(node: int, bytes_per_s: int | None) -> None:
    """Sets or removes the tenant's producer_byte_rate. librdkafka has no AlterClientQuotas."""
    entity = array([string("client-id") + string(NAME)])
    change = string("producer_byte_rate") + struct.pack(">d?", bytes_per_s or 0, not bytes_per_s)
    with Connection(PORT, host=machines.address(node)) as connection:
        response = connection.call(frame(49, 0, array([entity + array([change])]) + b"\0"))
    error = number_at(response, 8)
    assert error == 0, f"AlterClientQuotas failed with error {error}"
