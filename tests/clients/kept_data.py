"""Reads all of a broker that was started on kept data and compares it with what was there when the
data was written.

    kept_data.py BOOTSTRAP EXPECTED_JSON
"""

import hashlib
import json
import sys
import time

from confluent_kafka import (Consumer, ConsumerGroupTopicPartitions, KafkaError, KafkaException,
                             TopicPartition)
from confluent_kafka.admin import (AclBindingFilter, AclOperation, AclPermissionType, AdminClient,
                                   AlterConfigOpType, ConfigEntry, ConfigResource,
                                   ResourcePatternType, ResourceType)

PATIENCE = 30.0
COMPACTION_S = 90.0


def consumer_of(bootstrap, group):
    return Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": group,
            "enable.auto.commit": False,
            "auto.offset.reset": "error",
            "enable.partition.eof": True,
            # What is asked next waits for the last fetch, at an end, to be answered.
            "fetch.wait.max.ms": 10,
        }
    )


def watermarks(consumer, place):
    """librdkafka does not repeat this request when a preferred replica has taken over."""
    until = time.monotonic() + PATIENCE
    while True:
        try:
            return consumer.get_watermark_offsets(place, timeout=PATIENCE)
        except KafkaException as error:
            has_moved = error.args[0].code() == KafkaError.NOT_LEADER_FOR_PARTITION
            if not has_moved or time.monotonic() > until:
                raise
            consumer.list_topics(place.topic, timeout=PATIENCE)


def read(consumer, topic, partition):
    """First offset, end, count of records, a digest over all that a record holds, and the offset of
    the first that there is."""
    place = TopicPartition(topic, partition)
    first, end = watermarks(consumer, place)
    digest, count, lowest = hashlib.sha256(), 0, None
    consumer.assign([TopicPartition(topic, partition, first)])
    while first < end:
        message = consumer.poll(PATIENCE)
        if message is None:
            sys.exit(f"{topic}-{partition}: nothing came for {PATIENCE} s")
        if message.error():
            if message.error().name() == "_PARTITION_EOF":
                break
            sys.exit(f"{topic}-{partition}: {message.error()}")
        fields = (
            message.offset(),
            message.key(),
            message.value(),
            message.headers(),
            message.timestamp(),
        )
        digest.update(repr(fields).encode())
        count += 1
        lowest = message.offset() if lowest is None else lowest
    return [first, end, count, digest.hexdigest()[:16]], lowest


def left(admin, consumer, topic, partitions):
    """Has a compacted topic cleaned, and says what is left once no more is than there should be:
    its newest record of each key."""
    resource = ConfigResource(
        ConfigResource.Type.TOPIC,
        topic,
        incremental_configs=[
            ConfigEntry(
                "max.compaction.lag.ms", "1", incremental_operation=AlterConfigOpType.SET
            )
        ],
    )
    admin.incremental_alter_configs([resource])[resource].result(PATIENCE)
    until = time.monotonic() + COMPACTION_S
    while True:
        found = {}
        for partition in partitions:
            (_, end, count, digest), lowest = read(consumer, topic, int(partition))
            found[partition] = [lowest, end, count, digest]
        is_clean = all(found[it][2] <= wanted[2] for it, wanted in partitions.items())
        if is_clean or time.monotonic() > until:
            return found
        time.sleep(1)


def acls(admin):
    every = AclBindingFilter(ResourceType.ANY, None, ResourcePatternType.ANY, None, None,
                             AclOperation.ANY, AclPermissionType.ANY)
    return sorted([it.restype.name, it.name, it.resource_pattern_type.name, it.principal, it.host,
                   it.operation.name, it.permission_type.name]
                  for it in admin.describe_acls(every).result(PATIENCE))


def users(admin):
    described = admin.describe_user_scram_credentials().result(PATIENCE)
    return {name: [[it.mechanism.name, it.iterations] for it in user.scram_credential_infos]
            for name, user in described.items()}


def main(bootstrap, expected):
    expected = json.load(open(expected))
    admin = AdminClient({"bootstrap.servers": bootstrap})
    topics = admin.list_topics(timeout=PATIENCE).topics
    consumer = consumer_of(bootstrap, "kept-data")
    wrong = []

    def check(what, found, wanted):
        if found != wanted:
            wrong.append(f"{what}: {found}, not {wanted}")

    check("topics", sorted(t for t in topics if t.startswith("up-")), sorted(expected["records"]))
    for topic, partitions in expected["records"].items():
        for partition, wanted in partitions.items():
            if partition == "partitions":
                check(topic, len(topics[topic].partitions), wanted)
            else:
                found, _ = read(consumer, topic, int(partition))
                if expected["configs"].get(topic, {}).get("cleanup.policy") == "compact":
                    found, wanted = found[:2], wanted[:2]  # it may be cleaned at any time
                check(f"{topic}-{partition}", found, wanted)
    for group, wanted in expected["groups"].items():
        asked = ConsumerGroupTopicPartitions(group)
        future = admin.list_consumer_group_offsets([asked])[group]
        found = future.result(PATIENCE).topic_partitions
        found = sorted([p.topic, p.partition, p.offset, p.metadata] for p in found)
        check(group, found, wanted)
    resources = [ConfigResource(ConfigResource.Type.TOPIC, t) for t in expected["configs"]]
    for resource, future in admin.describe_configs(resources).items():
        found, wanted = future.result(PATIENCE), expected["configs"][resource.name]
        check(resource.name, {name: found[name].value for name in wanted}, wanted)
    for topic, wanted in expected.get("left", {}).items():
        check(f"left of {topic}", left(admin, consumer, topic, wanted), wanted)
    if "access" in expected:
        check("ACLs", acls(admin), sorted(expected["access"]["acls"]))
        check("users", users(admin), expected["access"]["users"])
    consumer.close()
    if wrong:
        sys.exit("\n".join(wrong))
    print(f"{len(expected['records'])} topics are as they were")


main(*sys.argv[1:])
