"""A schema registry that keeps its schemas in a topic, killed and replaced by an empty one.

registry.py BOOTSTRAP FOLDER    (FOLDER has Apicurio Registry)

Records are written with Avro and Confluent's client. The registry's own database is in its memory, so
the one that follows knows only what the topic says: with that, every record is read.
"""

import json
import shutil
import sys
import tempfile
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.serialization import MessageField, SerializationContext

from apicurio import BY_TOPIC, Registry
from harness import wait_for
from workers import tell

TOPIC = "readings"
RECORDS = 500
bootstrap, program = sys.argv[1:3]


def schema(*more):
    fields = [{"name": "sensor", "type": "string"}, {"name": "celsius", "type": "double"}, *more]
    return json.dumps({"type": "record", "name": "Reading", "fields": fields})


FIRST = schema()
SECOND = schema({"name": "place", "type": "string", "default": "unknown"})
#: Who reads with this can not read what was written with the others.
UNFIT = schema({"name": "owner", "type": "string"})


def write(registry, text, readings):
    producer = Producer({"bootstrap.servers": bootstrap})
    serializer = AvroSerializer(registry.client, text, conf=BY_TOPIC)
    context = SerializationContext(TOPIC, MessageField.VALUE)
    failed = []
    for reading in readings:
        producer.produce(TOPIC, serializer(reading, context), partition=0,
                         on_delivery=lambda error, _: failed.append(error) if error else None)
    assert producer.flush(60) == 0 and not failed, failed


def read(registry, count):
    reader = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused",
                       "enable.auto.commit": False})
    reader.assign([TopicPartition(TOPIC, 0, 0)])
    deserializer = AvroDeserializer(registry.client, conf=BY_TOPIC)
    context = SerializationContext(TOPIC, MessageField.VALUE)
    found = []
    while len(found) < count:
        message = reader.poll(30)
        assert message is not None and not message.error(), message and message.error()
        found.append(deserializer(message.value(), context))
    reader.close()
    return found


def keep_schemas(folder, registries):
    registries.append(Registry(folder, program, bootstrap))
    first, = registries
    wait_for("the registry is ready", lambda: first.subjects() is not None)
    old = [{"sensor": f"s{number}", "celsius": number / 4} for number in range(RECORDS)]
    write(first, FIRST, old)
    subject = f"{TOPIC}-value"
    known = first.client.get_latest_version(subject).schema_id
    first.kill()

    registries.append(Registry(folder, program, bootstrap))
    second = registries[1]
    # It answers before it has read the topic.
    wait_for("the next registry knows of the schema", lambda: subject in (second.subjects() or []))
    assert second.client.get_latest_version(subject).schema_id == known
    second.client.set_compatibility(subject, "BACKWARD")
    new = [reading | {"place": "roof"} for reading in old]
    write(second, SECOND, new)
    assert second.client.get_versions(subject) == [1, 2]
    assert read(second, 2 * RECORDS) == old + new
    try:
        second.client.register_schema(subject, Schema(UNFIT, "AVRO"))
        raise AssertionError("a schema that can not read what is there was taken")
    except SchemaRegistryError as refused:
        assert refused.http_status_code == 409, refused
    print(f"registry: PASSED: {2 * RECORDS} records, read with schemas out of a topic")


def main():
    folder, registries = Path(tempfile.mkdtemp(prefix="thalweg-registry.")), []
    try:
        keep_schemas(folder, registries)
    except BaseException:
        tell(registries)
        raise
    finally:
        for registry in registries:
            registry.kill()
        shutil.rmtree(folder)


main()
