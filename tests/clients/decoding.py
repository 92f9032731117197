"""`thalweg consume` and the console decode what Confluent's serializers write.

decoding.py THALWEG FOLDER    (FOLDER has Apicurio Registry)

Schemas and values are random, from THALWEG_FUZZ_SEED. fastavro and Google's protobuf say what the
bytes mean.
"""

import base64
import io
import json
import os
import ssl
import subprocess
import sys
import tempfile
import threading
import urllib.error
import urllib.parse
import urllib.request
import uuid
from contextlib import ExitStack
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from random import Random

import fastavro
from apicurio import BY_TOPIC, Registry
from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaReference, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from harness import free_port, running, wait_for
from random_schemas import (
    avro_type,
    comparable,
    protobuf_class,
    protobuf_json,
    protobuf_message,
    protobuf_text,
)
from workers import tell

SCHEMAS = 25
RECORDS = 20
LOGIN = "reader:hunter2/@"
UNAVAILABLE, CONFIG = 69, 78
thalweg, program = sys.argv[1:3]
bootstrap, console = (f"127.0.0.1:{free_port()}" for _ in range(2))


def get(url):
    """Returns the status and the body, or None if there is no answer."""
    try:
        with urllib.request.urlopen(url, timeout=60) as reply:
            return reply.status, reply.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()
    except OSError:
        return None


class Gateway(ThreadingHTTPServer):
    """Adds HTTPS, a login and GUIDs to Apicurio. A GUID is the schema's id."""

    def __init__(self, folder, registry):
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.registry, self.certificate, key = registry, folder / "tls.pem", folder / "tls.key"
        self.url = f"https://127.0.0.1:{self.server_port}"
        #: Protobuf schemas as text, by id. Apicurio returns the descriptors that the client sends.
        self.texts = {}
        subprocess.run(
            ["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=registry",
             "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:false",
             "-keyout", key, "-out", self.certificate], check=True, capture_output=True)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificate, key)
        self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def answer(self, path):
        if not path.startswith("/schemas/guids/"):
            return get(self.registry.address + path)
        number = uuid.UUID(path.rpartition("/")[2]).int
        status, body = self.answer(f"/schemas/ids/{number}")
        return status, json.dumps(json.loads(body) | {"schema": self.texts[number]}).encode()


class Forwarder(BaseHTTPRequestHandler):
    def do_GET(self):
        status, body = 401, b""
        if self.headers["Authorization"] == f"Basic {base64.b64encode(LOGIN.encode()).decode()}":
            status, body = self.server.answer(self.path)
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def context_of(topic):
    return SerializationContext(topic, MessageField.VALUE, [])


def produce(topic, records):
    producer = Producer({"bootstrap.servers": bootstrap})
    for record in records:
        producer.produce(topic, partition=0, **record)
    assert producer.flush(60) == 0


def consume(topic, url, *flags, status=0):
    ended = subprocess.run(
        [thalweg, "consume", topic, "--bootstrap-server", bootstrap, "--from-beginning",
         "--until-end", "--schema-registry", url, *flags], capture_output=True, check=False)
    assert ended.returncode == status and b"hunter2" not in ended.stderr, ended
    assert status == 0 or not ended.stdout, ended
    return ended.stdout.splitlines(), ended.stderr.decode()


def browse(topic, **parameters):
    """Returns all pages' records, and how many were not decoded."""
    records, undecoded, start = [], 0, {"from": "earliest"}
    while True:
        query = urllib.parse.urlencode({"limit": RECORDS, **start, **parameters})
        status, body = get(f"http://{console}/api/v1/topics/{topic}/records?{query}")
        assert status == 200, body
        page = json.loads(body)
        records += page["records"]
        undecoded += page["undecoded_records"]
        if page["is_complete"]:
            return records, undecoded
        start = {"cursor": page["cursor"]}


def compare(topic, cases, *registry):
    """`cases` yields each record with its value as the reference reads it."""
    records, values = zip(*cases)
    produce(topic, records)
    lines, errors = consume(topic, *registry)
    assert not errors, errors
    shown, _ = browse(topic, value_bytes=1 << 20)
    for line, record, value in zip(lines, shown, values, strict=True):
        assert json.loads(line, parse_float=Decimal) == comparable(value), (line, value)
        assert record["value"].get("decoded") == line.decode(), record
    print(f"decoding: {len(lines)} records of {topic} are equal", flush=True)


def avro_cases(random, client):
    for number in range(SCHEMAS):
        named, parsed = [], {}
        shared, _ = avro_type(random, "record", named)
        client.register_schema(f"shared-{number}", Schema(json.dumps(shared), "AVRO"))
        schema, make = avro_type(random, "record", named[-1:])
        references = [SchemaReference(shared["name"], f"shared-{number}", 1)]
        serialize = AvroSerializer(client, Schema(json.dumps(schema), "AVRO", references),
                                   conf=BY_TOPIC)
        fastavro.parse_schema(shared, parsed)
        schema = fastavro.parse_schema(schema, parsed)
        for _ in range(RECORDS):
            data = serialize(make(), context_of(f"avro-{number}"))
            yield {"value": data}, fastavro.schemaless_reader(io.BytesIO(data[5:]), schema)


def protobuf_cases(random, client, classes, gateway=None):
    def in_header(payload, context, schema):
        schema.guid = uuid.UUID(int=schema.id)
        gateway.texts[schema.id] = protobuf_text(of_class.DESCRIPTOR.file)
        return header_schema_id_serializer(payload, context, schema)

    for of_class in classes:
        framing = {"schema.id.serializer": in_header} if gateway else {}
        serialize = ProtobufSerializer(of_class, client, BY_TOPIC | framing)
        for _ in range(RECORDS):
            context = context_of(of_class.DESCRIPTOR.full_name)
            first, second = (protobuf_message(random, of_class.DESCRIPTOR) for _ in range(2))
            # Messages that follow each other are merged.
            more = random.choice([b"", second.SerializeToString()])
            merged = of_class.FromString(first.SerializeToString() + more)
            record = {"value": serialize(first, context) + more, "headers": context.headers}
            yield record, protobuf_json(merged)


def json_cases(random, client):
    schema = {"$schema": "http://json-schema.org/draft-07/schema#", "title": "T", "type": "object"}
    serialize = JSONSerializer(json.dumps(schema), client, conf=BY_TOPIC)
    for _ in range(RECORDS):
        value = {"n": random.getrandbits(63), "list": [random.random(), None, 'ü " ]']}
        yield {"value": serialize(value, context_of("json"))}, value


def check_search_and_bad_records(registry):
    def framed(name, kind, data):
        schema = {"type": "record", "name": name, "fields": [{"name": "n", "type": kind}]}
        number = registry.client.register_schema(name, Schema(json.dumps(schema), "AVRO"))
        return number.to_bytes(5, "big") + data

    bad = {
        "has no schema 99999": (99999).to_bytes(5, "big"),
        "left over": framed("Count", "long", b"\2\2"),
        "64 levels": framed("List", ["null", "List"], b"\2" * 100_000),
        "MiB of JSON": framed("Nulls", {"type": "array", "items": "null"}, b"\xfe\xff\xff\x7f"),
    }
    one, two = (framed("Count", "long", data) for data in (b"\2", b"\4"))
    produce("mixed", [{"key": two, "value": one}, {"key": (2**40).to_bytes(8, "big"), "value": two},
                      {"value": b"text"}, *({"value": data} for data in bad.values())])

    lines, errors = consume("mixed", registry.address, "--format", "json")
    first, _, text, *others = map(json.loads, lines)
    assert (first["key_decoded"], first["value_decoded"]) == ({"n": 2}, {"n": 1}), first
    assert text["value"] == "text" and "value_error" not in text, text
    for why, printed, shown in zip(bad, others, browse("mixed")[0][3:], strict=True):
        assert why in errors and why in printed["value_error"], (why, errors)
        assert shown["value"].get("is_decoded_truncated") or why in shown["value"]["decode_error"]
    (found,), undecoded = browse("mixed", field="n > 1")
    assert (found["key"]["decoded_as"], found["value"]["decoded_as"]) == ("int64", "avro"), found
    assert undecoded == len(bad), undecoded
    export = f"http://{console}/api/v1/topics/mixed/records?field=n&format=ndjson"
    with urllib.request.urlopen(export, timeout=60) as response:
        assert "-incomplete" in response.headers["Content-Disposition"], response.headers


def check_connections(gateway, properties):
    def with_login(login):
        return gateway.url.replace("//", f"//{urllib.parse.quote(login, safe=':')}@") + "/"

    assert consume("json", with_login(LOGIN), *properties)[0]
    for url, flags, status, why in [
        (with_login("reader:hunter2"), properties, UNAVAILABLE, "user and password"),
        (with_login(LOGIN), [], UNAVAILABLE, "certificate"),
        (with_login("hunter2"), [], CONFIG, "USER:PASSWORD"),
        (f"{gateway.url},file:///schemas", [], CONFIG, "one URL"),
        (f"{gateway.url}x", [], CONFIG, "one URL"),
        ("file:///schemas", [], CONFIG, "one URL"),
    ]:
        assert why in consume("json", url, *flags, status=status)[1], url
    root = gateway.registry.address.partition("/apis")[0]
    assert "URL" in consume("json", root, "--group", "g", status=UNAVAILABLE)[1]
    gateway.registry.kill()
    assert "refused" in consume("json", gateway.registry.address, status=UNAVAILABLE)[1]
    assert browse("json")[1] == 0, "the console has forgotten a schema"


def check(random, folder, registry, stack):
    gateway, client = Gateway(folder, registry), registry.client
    settings = [f"url={gateway.url}", f"basic.auth.user.info={LOGIN}",
                f"ssl.truststore.location={gateway.certificate}"]
    properties = ["--command-config", folder / "client.properties"]
    properties[1].write_text("".join(f"schema.registry.{it}\n" for it in settings))
    log = folder / "broker.log"
    stack.enter_context(running(
        [thalweg, "serve", "--data-dir", folder / "data", "--cores", "1", "--listen", bootstrap,
         "--console", console, *(f"--override=console.schema.registry.{it}" for it in settings)],
        log))
    stack.callback(lambda: print(log.read_text(), end=""))
    wait_for("the console answers", lambda: get(f"http://{console}/"))
    wait_for("the registry is ready", lambda: registry.subjects() is not None)

    classes = [protobuf_class(random, f"p{number}") for number in range(SCHEMAS)]
    compare("avro", avro_cases(random, client), registry.address)
    compare("protobuf", protobuf_cases(random, client, classes), registry.address)
    compare("guids", protobuf_cases(random, client, classes, gateway), gateway.url, *properties)
    compare("json", json_cases(random, client), registry.address)
    check_search_and_bad_records(registry)
    check_connections(gateway, properties)


def main():
    seed = int(os.environ.get("THALWEG_FUZZ_SEED", "1"))
    print(f"decoding: THALWEG_FUZZ_SEED={seed}", flush=True)
    with tempfile.TemporaryDirectory(prefix="thalweg-decoding.") as folder, ExitStack() as stack:
        registry = Registry(folder, program)
        stack.callback(registry.kill)
        try:
            check(Random(seed), Path(folder), registry, stack)
        except BaseException:
            tell([registry])
            raise
    print("decoding: PASSED")


if __name__ == "__main__":
    main()
