"""The console and the commands decode, search and export records, and fail loudly, with a registry
that this script plays.

usage: formats.py THALWEG FOLDER
"""

import csv
import io
import json
import struct
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import fastavro
from confluent_kafka import Consumer, Producer, TopicPartition
from console_node import ConsoleNode
from harness import TIMEOUT_S, free_port

UNAVAILABLE, CONFIG = 69, 78
NOON_MS, DAY_MS = 1_795_348_800_000, 86_400_000
SAMPLE: dict[str, Any] = {"type": "record", "name": "ops.Sample", "fields": [
    {"name": "host", "type": "string"},
    {"name": "load", "type": "double"},
    {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    {"name": "day", "type": {"type": "int", "logicalType": "date"}},
]}
RANGES = [{"type": "record", "name": "Range",
           "fields": [{"name": it, "type": "int"} for it in names]}
          for names in (["min", "max"], ["max", "min"])]


class Registry(ThreadingHTTPServer):
    """Has SAMPLE as schema 1 in the context of the topic `samples`, and another as the default."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.refusal: int | None = None
        self.token: str | None = None
        self.requests = 0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def answer(self, target: str, authorization: str | None) -> tuple[int, object]:
        self.requests += 1
        url = urlsplit(target)
        is_ours = parse_qs(url.query).get("subject") == ["samples-value"]
        if self.refusal or (self.token and authorization != f"Bearer {self.token}"):
            return self.refusal or 401, {"error_code": self.refusal}
        if url.path == "/subjects/samples-value/versions/latest":
            return 200, {"schema": json.dumps(SAMPLE)}
        if url.path == "/schemas/ids/1":
            return 200, {"schema": json.dumps(SAMPLE if is_ours else "string")}
        if url.path == "/schemas/ids/3":
            return 200, {"schema": '"int"'}
        if url.path == "/schemas/ids/4":
            return 200, {"schema": json.dumps(RANGES[0])}
        if url.path in ("/subjects/ranges/versions/latest", "/subjects/keyed-key/versions/latest"):
            return 200, {"schema": json.dumps(RANGES[1])}
        return 404, {"error_code": 40403}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        assert isinstance(self.server, Registry)
        status, body = self.server.answer(self.path, self.headers["Authorization"])
        text = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *_: Any, **__: Any) -> None:
        pass


class Node(ConsoleNode):
    def fill(self, topic: str, records: list[dict[str, Any]]) -> None:
        self.attempt("topic", "create", topic, "--partitions", 1)
        producer = Producer({"bootstrap.servers": self.servers})
        for record in records:
            producer.produce(topic, **record)
        assert producer.flush(TIMEOUT_S) == 0

    def consume(self, topic: str, *flags: object) -> subprocess.CompletedProcess[str]:
        words = ["--from-beginning", "--until-end", "--format", "json"]
        return self.attempt("consume", topic, *words, *flags)

    def lines(self, topic: str, *flags: object) -> list[Any]:
        done = self.consume(topic, *flags)
        assert done.returncode == 0, done
        return [json.loads(it) for it in done.stdout.splitlines()]

    def committed(self, group: str) -> list[str]:
        offsets = json.loads(self.api(f"groups/{group}")[1]).get("offsets", [])
        return [it["committed"] for it in offsets if it["committed"] not in (None, "0")]


def sample(host: str, load: float, days: int) -> bytes:
    out, at = io.BytesIO(), NOON_MS + days * DAY_MS
    fastavro.schemaless_writer(out, SAMPLE, {"host": host, "load": load, "at": at,
                                             "day": at // DAY_MS})
    return out.getvalue()


def check_typed_search_in_the_topics_context(node: Node) -> None:
    rows = [("web-01", 0.9, -1), ("=1+1", -0.5, 0), ("web-07", 0.95, 1)]
    node.fill("samples", [{"key": struct.pack(">q", 42), "value": b"\0\0\0\0\1" + sample(*it)}
                          for it in rows])
    node.fill("words", [{"value": b"\0\0\0\0\1\2a"}])

    assert node.read("words")["records"][0]["value"]["decoded"] == '"a"'
    value = node.read("samples")["records"][2]["value"]
    assert value["type_name"] == "ops.Sample" and json.loads(value["decoded"]) == {
        "host": "web-07", "load": 0.95, "at": "2026-11-23T12:00:00Z", "day": "2026-11-23"}, value
    for field, expected in {
        "day >= 2026-11-22": [1, 2], "day < 2026-11-22": [0], "at = 2026-11-22T13:00+01:00": [1],
        f"at > {NOON_MS}": [2], "host = web* and load > 0.9": [2], "@type = Sample": [0, 1, 2],
    }.items():
        assert node.offsets("samples", field=field) == expected, field
    status, text = node.api("topics/samples/records", field="load > 2s")
    assert status == 400 and '"incomparable"' in text and "without quotes or a unit" in text, text


def check_csv(node: Node) -> None:
    node.fill("zeros", [{"value": b"\0\0a"}])

    _, text = node.api("topics/samples/records", format="csv", columns="host,load,@type,none")
    _, zeros = node.api("topics/zeros/records", format="csv")

    heading, _, row, _ = csv.reader(io.StringIO(text))
    assert heading[8:] == ["host", "load", "'@type", "none"], heading
    assert row[3] == "42" and json.loads(row[4])["load"] == -0.5, row
    assert row[6:] == ["guessed int64", "avro", "'=1+1", "-0.5", "ops.Sample", ""], row
    assert zeros.endswith(',"AABh","[]",null,base64\r\n'), zeros


def check_choices(node: Node, registry: Registry, folder: Path) -> None:
    node.fill("bare", [{"key": struct.pack(">d", 21.5), "value": sample("a", 1, 0)}])
    schema = folder / "sample.avsc"
    schema.write_text(json.dumps(SAMPLE))

    page = node.read("bare", field="host = a")
    assert (page["records"], page["undecoded_records"]) == ([], 1), page
    assert page["first_undecoded"] == {
        "partition": 0, "offset": "0", "reason": "it is binary; choose its format"}, page
    assert node.read("bare")["records"][0]["key"]["is_guess"]
    for page in [node.read("bare", {"value_schema": schema.read_text()}, key_format="double"),
                 node.read("bare", value_format="subject:samples-value", key_format="double")]:
        key, value = (page["records"][0][it] for it in ("key", "value"))
        assert key["decoded"] == "21.5" and "is_guess" not in key and '"a"' in value["decoded"]
    for flags in [["--value-schema", str(schema)],
                  ["--value-format", "subject:samples-value", "--schema-registry", registry.url]]:
        (line,) = node.lines("bare", "--key-format", "double", *flags)
        assert (line["key_decoded"], line["value_type"]) == (21.5, "ops.Sample"), line

    for text, why in [("{", "JSON cannot be read"), (" " * (2 << 20), "1048576 bytes"),
                      ("message M {" * 50_000, "64 levels")]:
        schema.write_text(text)
        status, answer = node.api("topics/bare/records/read", {"value_schema": text})
        done = node.consume("bare", "--value-schema", schema)
        assert status == 400 and why in answer, answer
        assert done.returncode == CONFIG and why in done.stderr, done


def check_long_keys(node: Node, registry: Registry) -> None:
    keys = [65_246_273, *(10**15 + it * 2**30 for it in range(1_000))]
    node.fill("longs", [{"key": struct.pack(">q", it)} for it in keys])
    before = registry.requests

    lines = node.lines("longs", "--schema-registry", registry.url)

    assert registry.requests - before < 20 and not any("key_decoded" in it for it in lines)
    assert [it["key_decoded"] for it in node.lines("longs", "--key-format", "int64")] == keys
    assert [int(it["key"]["decoded"]) for it in node.read("longs")["records"]] == keys[:50]


def check_no_commit_without_decoding(node: Node, registry: Registry) -> None:
    flags = ["--group", "g", "--schema-registry", registry.url]
    node.fill("foreign", [{"value": b"\0\0\0\0\x09unknown"}, {"value": bytes(8) + b"\7a"}])

    for registry.refusal in 401, 403, 404, 503:
        done = node.consume("samples", *flags, "--commit-undecoded")
        assert done.returncode == UNAVAILABLE and f"status {registry.refusal}" in done.stderr, done
    registry.refusal = None
    for done in node.consume("foreign", *flags), node.consume("bare", *flags, "--key-format=int16"):
        assert done.returncode == UNAVAILABLE and "not committed" in done.stderr, done
    assert node.committed("g") == []

    unknown, apicurio = node.lines("foreign", *flags, "--commit-undecoded")
    assert "no schema 9" in unknown["value_error"] and "Apicurio" in apicurio["value_error"]
    assert node.committed("g") == ["2"]


def check_a_subject_follows_the_id(node: Node, registry: Registry) -> None:
    node.fill("ranges", [{"value": b"\0\0\0\0\4\2\x12"}, {"value": b"\x12\2"}])

    lines = node.lines("ranges", "--value-format=subject:ranges", "--schema-registry", registry.url)
    page = node.read("ranges", value_format="subject:ranges")

    assert [it["value_decoded"] for it in lines] == [{"min": 1, "max": 9}] * 2, lines
    assert [json.loads(it["value"]["decoded"])["max"] for it in page["records"]] == [9, 9], page


def check_keys_with_unknown_ids(node: Node, registry: Registry) -> None:
    digest, short, good = b"\0 a hash of 16 B", b"\0\0\0\0\x63\4ab", b"\0\0\0\0\4\2\x12"
    for topic, keys, printed in [("hashed", [b"a", digest, short], 3), ("keyed", [b"a", short], 1),
                                 ("mixed", [good, b"a", digest], 2)]:
        node.fill(topic, [{"key": it, "value": "text"} for it in keys])

        done = node.consume(topic, "--group", topic, "--schema-registry", registry.url)

        assert done.returncode == (0 if printed == len(keys) else UNAVAILABLE), done
        assert len(done.stdout.splitlines()) == printed, done
        assert node.committed(topic) == [str(printed)]
    assert node.read("hashed", contains="absent")["undecoded_records"] == 0


def delimited(number: int, content: bytes) -> bytes:
    head, length = bytearray([number << 3 | 2]), len(content)
    while length > 0x7F:
        head.append(length & 0x7F | 0x80)
        length >>= 7
    return bytes([*head, length]) + content


def check_the_collectors_default_batch(node: Node) -> None:
    attributes = b"".join(delimited(7, delimited(1, b"k%d" % it) + delimited(2, delimited(1, b"v")))
                          for it in range(8))
    points = delimited(1, attributes + b"\x21" + struct.pack("<d", 0.5)) * 8_192
    metric = delimited(1, b"cpu") + delimited(5, points)
    node.fill("batch", [{"value": delimited(1, delimited(2, delimited(2, metric)))}])

    (line,) = node.lines("batch", "--group", "batch", "--value-format", "otlp_metrics")
    reason = node.read("batch", field="value > 1")["first_undecoded"]["reason"]

    assert json.dumps(line["value_decoded"]).count('"k7"') == 8_192
    assert "exceeds a limit" in reason and "thalweg consume" in reason, reason


def check_settings(node: Node, registry: Registry, folder: Path) -> None:
    file, registry.token = folder / "client.properties", "secret"
    url = f"schema.registry.url=http://127.0.0.1:{free_port()}, {registry.url}\n"

    file.write_text(url + "bearer.auth.token=secret\n")
    assert node.lines("words", "--command-config", file)[0]["value_decoded"] == "a"
    file.write_text(url + "bearer.auth.credentials.source=OAUTHBEARER\n")
    done = node.consume("words", "--command-config", file)
    assert done.returncode == CONFIG and "not supported" in done.stderr, done
    for flags in ["-s", "avro", "-r", "URL"], ["--property", "schema.registry.url=URL"]:
        assert "--schema-registry URL" in node.consume("words", *flags).stderr
    registry.token = None
    file.write_text("schema.registry.url=mock://x\n")
    done = node.attempt("produce", "words", "--command-config", file, stdin="a")
    assert done.returncode == 0 and "schema is not checked" in done.stderr, done


def check_produce_warns(node: Node, registry: Registry) -> None:
    plain = {"records": [{"value": "{}"}]}
    framed = {"records": [{"value": {"base64": "AAAAAAEA"}}, {"key": "k"}], "check_schema": True}

    status, text = node.api("topics/samples/records", {**plain, "check_schema": True})

    assert status == 409 and "samples-value" in text and len(node.offsets("samples")) == 3, text
    assert "samples-value" in json.loads(node.api("topics/samples/records", plain)[1])["warning"]
    assert node.api("topics/samples/records", framed)[0] == 200
    assert "warning" not in node.api("topics/words/records", plain)[1]
    for topic in "samples", "words":
        done = node.attempt("produce", topic, "--schema-registry", registry.url, stdin="a")
        assert done.returncode == 0 and ("has a schema" in done.stderr) == (topic == "samples")


def check_open_transaction(node: Node) -> None:
    node.fill("held", [])
    producer = Producer({"bootstrap.servers": node.servers, "transactional.id": "job",
                         "transaction.timeout.ms": 600_000})
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    producer.produce("held", "open")
    assert producer.flush(TIMEOUT_S) == 0
    node.fill("held", [{"value": f"order-{it}"} for it in range(100)])

    def waiting(**query: Any) -> str:
        return str(node.read("held", contains="42", **query)["offsets_behind_open_transaction"])

    assert [waiting(), waiting(order="desc")] == ["101", "101"]
    assert waiting(isolation="read_uncommitted") == "0"
    done = node.consume("held", "--isolation-level", "read_committed")
    assert not done.stdout and "behind an open transaction: 101" in done.stderr, done
    producer.commit_transaction(TIMEOUT_S)
    node.until("the transaction has ended", lambda: waiting() == "0")


def check_percentiles(node: Node) -> None:
    """An idle consumer's requests wait for 260 ms, just above a bound of Prometheus' buckets."""
    node.fill("idle", [])
    consumer = Consumer({"bootstrap.servers": node.servers, "group.id": "idle",
                         "fetch.wait.max.ms": 260})
    consumer.assign([TopicPartition("idle", 0, 0)])

    def p99_s() -> float:
        consumer.poll(0)
        apis = json.loads(node.api("latency")[1])["apis"]
        (wait,) = (it for it in apis[1]["stages"] if it["stage"] == "wait")
        return float(wait["p99_seconds"] or 0)

    # A busy machine makes some waits longer, so this needs only one quiet window.
    node.until("the p99 is within a tenth", lambda: 0.234 <= p99_s() <= 0.286, p99_s)
    consumer.close()
    assert 'stage="wait",le="0.25"}' in node.get("/metrics")[1]


def main(thalweg: str, folder: str) -> None:
    registry = Registry()
    with Node(thalweg, folder, "--console-schema-registry-url", registry.url,
              "--override=group.initial.rebalance.delay.ms=0") as node:
        node.await_ready()
        check_percentiles(node)
        check_typed_search_in_the_topics_context(node)
        check_csv(node)
        check_choices(node, registry, Path(folder))
        check_long_keys(node, registry)
        check_no_commit_without_decoding(node, registry)
        check_a_subject_follows_the_id(node, registry)
        check_keys_with_unknown_ids(node, registry)
        check_the_collectors_default_batch(node)
        check_settings(node, registry, Path(folder))
        check_produce_warns(node, registry)
        check_open_transaction(node)
    print("formats: PASSED")


if __name__ == "__main__":
    main(*sys.argv[1:])
