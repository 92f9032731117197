"""Kafka requests that are encoded by hand, for loads that a client library would hide or retry."""

import contextlib
import socket
import struct
import time

from harness import TIMEOUT_S, wait_for

#: The errors of a coordinator that is not ready yet.
LOADING = (14, 15, 16)


def string(text):
    return struct.pack(">h", len(text)) + text.encode()


def array(items):
    items = list(items)
    return struct.pack(">i", len(items)) + b"".join(items)


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def compact_string(text):
    return varint(len(text) + 1) + text.encode()


def compact_array(items):
    items = list(items)
    return varint(len(items) + 1) + b"".join(items)


def frame(key, version, body):
    """A request without a client id. The body of a flexible one starts with the header's tags."""
    return struct.pack(">ihhih", 10 + len(body), key, version, 0, -1) + body


def number_at(response, at, form=">h"):
    return struct.unpack_from(form, response, at)[0]


def crc32c(data):
    table = list(range(256))
    for _ in range(8):
        table = [it >> 1 ^ 0x82F63B78 * (it & 1) for it in table]
    crc = 0xFFFFFFFF
    for byte in data:
        crc = table[(crc ^ byte) & 255] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def batch(value, producer=-1):
    """A batch of one record, which is the first of `producer` if that is given."""
    record = b"\0\0\0\1" + varint(2 * len(value)) + value + b"\0"
    now, first = time.time_ns() // 10**6, min(producer, 0)
    checked = struct.pack(">hiqqqhii", 0, 0, now, now, producer, first, first, 1)
    checked += varint(2 * len(record)) + record
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def zstd_batch(size):
    """A small batch whose one record has `size` equal bytes: a multiple of 128 KiB."""
    def block(kind, length, is_last=False):
        return (is_last | kind << 1 | length << 3).to_bytes(3, "little")

    head = b"\0\0\0\2k" + varint(2 * size)
    head = varint(2 * (len(head) + size + 1)) + head
    body = b"\x28\xb5\x2f\xfd\0\x58" + block(0, len(head)) + head
    body += (block(1, 1 << 17) + b"x") * (size >> 17) + block(0, 1, True) + b"\0"
    now = time.time_ns() // 10**6
    checked = struct.pack(">hiqqqhii", 4, 0, now, now, -1, -1, -1, 1) + body
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def produce_frame(topic, partitions, records):
    """A Produce of version 7 with acks=all, which has the same batch for each partition."""
    parts = (struct.pack(">ii", it, len(records)) + records for it in partitions)
    return frame(0, 7, struct.pack(">hhi", -1, -1, 30_000) + array([string(topic) + array(parts)]))


def produce_errors(response):
    """The error of each partition in the response to a `produce_frame`."""
    first = 10 + number_at(response, 4)
    return [number_at(response, at + 4) for at in range(first, len(response) - 4, 30)]


def create_topic_frame(name, partitions, shards=None):
    """A CreateTopics of version 2. In the response, the error is at 10 + len(name)."""
    configs = [string("shard.count") + string(str(shards))] if shards else []
    topic = string(name) + struct.pack(">ihi", partitions, -1, 0) + array(configs)
    return frame(19, 2, array([topic]) + struct.pack(">i?", 30_000, False))


class Connection(contextlib.AbstractContextManager):
    """A connection to a port of `host`, with TLS if there is a context for that."""

    def __init__(self, port, tls=None, receive_bytes=None, host="127.0.0.1"):
        self.socket = socket.socket()
        try:
            self.socket.settimeout(TIMEOUT_S)
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if receive_bytes:
                self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_bytes)
            self.socket.connect((host, port))
            if tls:
                self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        except OSError:
            self.socket.close()
            raise

    def __exit__(self, *_):
        self.socket.close()

    def read(self, count):
        data = bytearray()
        while len(data) < count:
            more = self.socket.recv(count - len(data))
            if not more:
                raise ConnectionResetError("the broker has closed the connection")
            data += more
        return data

    def response(self):
        """The next response, after its correlation id."""
        return self.read(number_at(self.read(4), 0, ">i"))[4:]

    def call(self, request):
        self.socket.sendall(request)
        return self.response()

    def call_all(self, requests):
        """Pipelines a few requests, and returns their responses."""
        self.socket.sendall(b"".join(requests))
        return [self.response() for _ in requests]

    def call_loaded(self, request, error_at):
        """Repeats a request until its coordinator is ready."""
        def loaded_response():
            response = self.call(request)
            return None if number_at(response, error_at) in LOADING else response
        return wait_for("the coordinator is ready", loaded_response)
