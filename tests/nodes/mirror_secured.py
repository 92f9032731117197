"""A move from Kafka to Thalweg with TLS, SASL, ACLs and quotas on both sides.

    mirror_secured.py THALWEG FOLDER JARS

The sides have different certificate authorities, mechanisms and users. The mirror's users get
exactly the permissions that the manual lists.
"""

import re
import subprocess
import sys
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaError
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)
from harness import TIMEOUT_S
from kafka_nodes import Kafka
from mirror_commands import Mirror
from mirror_sides import Side, await_copied, eventually
from secured_cluster import LOGIN_MODULES, SecuredCluster, password_of, write_properties
from secured_keys import Keys, store_settings

TOPIC, GROUP = "eu.orders", "billing"
EXIT_CONFIG = 78
RESOURCES = {"cluster": (ResourceType.BROKER, "kafka-cluster"),
             "topics": (ResourceType.TOPIC, "*"), "groups": (ResourceType.GROUP, "*")}


class Logins:
    """How the users of one cluster connect."""

    def __init__(self, keys: Keys, mechanism: str) -> None:
        self.keys, self.mechanism = keys, mechanism

    def side(self, servers: str, user: str) -> Side:
        return Side(servers, {"security.protocol": "SASL_SSL", "sasl.mechanism": self.mechanism,
                              "sasl.username": user, "sasl.password": password_of(user),
                              "ssl.ca.location": self.keys.authority()})

    def file(self, user: str) -> str:
        return str(write_properties(f"{self.keys.folder}/{user}.properties", {
            "security.protocol": "SASL_SSL", "sasl.mechanism": self.mechanism,
            "sasl.jaas.config": f'{LOGIN_MODULES[self.mechanism]} required username="{user}" '
                                f'password="{password_of(user)}";',
            **store_settings("truststore", "PEM", self.keys.authority())}))


class SecuredKafka(Kafka):
    def __init__(self, thalweg: str, folder: str, jars: str, logins: Logins) -> None:
        users = " ".join(f'user_{it}="{password_of(it)}"' for it in ("admin", "exporter", "alice"))
        super().__init__(thalweg, folder, 1, jars, {
            "listener.security.protocol.map": "CLIENTS:SASL_SSL,CONTROLLER:PLAINTEXT",
            "sasl.enabled.mechanisms": "PLAIN", "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "listener.name.clients.plain.sasl.jaas.config":
                f'{LOGIN_MODULES["PLAIN"]} required username="admin" '
                f'password="{password_of("admin")}" {users};',
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            # The broker reaches its controller without a login.
            "super.users": "User:admin;User:ANONYMOUS",
            **store_settings("keystore", "PKCS12", logins.keys.key_store("broker", "PKCS12")),
            **store_settings("truststore", "PEM", logins.keys.authority())})
        self.command_config = logins.file("admin")

    def attempt(self, *words: object, stdin: str = "") -> subprocess.CompletedProcess[str]:
        done: subprocess.CompletedProcess[str] = super().attempt(
            *words, "--command-config", self.command_config, stdin=stdin)
        return done


def acl(user: str, operation: AclOperation, kind: ResourceType, name: str,
        pattern: ResourcePatternType = ResourcePatternType.LITERAL,
        permission: AclPermissionType = AclPermissionType.ALLOW) -> AclBinding:
    return AclBinding(kind, name, pattern, f"User:{user}", "*", operation, permission)


def acls_of(side: Side) -> set[AclBinding]:
    # None matches every name, although the library's annotations do not allow it.
    name: Any = None
    every = AclBindingFilter(ResourceType.ANY, name, ResourcePatternType.ANY, name, name,
                             AclOperation.ANY, AclPermissionType.ANY)
    return set(side.admin.describe_acls(every).result(TIMEOUT_S))


def grant(side: Side, *acls: AclBinding) -> None:
    for created in side.admin.create_acls(list(acls)).values():
        created.result(TIMEOUT_S)
    eventually("the ACLs are in force", lambda: set(acls) <= acls_of(side))


def revoke(side: Side, it: AclBinding) -> None:
    exact = AclBindingFilter(it.restype, it.name, it.resource_pattern_type, it.principal, it.host,
                             it.operation, it.permission_type)
    side.admin.delete_acls([exact])[exact].result(TIMEOUT_S)


def documented_acls(user: str, column: int) -> list[AclBinding]:
    """Returns the ACLs in a column of the manual's table of permissions."""
    page = Path("src/docs/move-from-kafka.md").read_text(encoding="utf-8")
    acls = []
    for name, resource in RESOURCES.items():
        [row] = re.findall(rf"(?m)^\| {name} \|(.*)\|$", page.split("\n## Permissions\n")[1])
        for operation in row.split("|")[column].split(","):
            constant = re.sub(r"(?<=[a-z])(?=[A-Z])", "_", operation.strip()).upper()
            acls.append(acl(user, AclOperation[constant], *resource))
    return acls


def add_user(side: Side, user: str) -> None:
    credential = UserScramCredentialUpsertion(
        user, ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096), password_of(user).encode())
    side.admin.alter_user_scram_credentials([credential])[user].result(TIMEOUT_S)
    describe: Any = side.admin.describe_user_scram_credentials
    eventually(f"{user} exists", lambda: describe([user])[user].result(TIMEOUT_S))


def is_denied(side: Side) -> bool:
    errors: list[KafkaError | None] = []
    producer = side.producer({"enable.idempotence": False})
    producer.produce(TOPIC, b"0", on_delivery=lambda error, _: errors.append(error))
    producer.flush(TIMEOUT_S)
    return [it and it.code() for it in errors] == [KafkaError.TOPIC_AUTHORIZATION_FAILED]


def quotas(kafka: Kafka, cluster: SecuredKafka | SecuredCluster, *words: str) -> str:
    line = kafka.program("org.apache.kafka.tools.ConfigCommand", "--bootstrap-server",
                         cluster.servers, "--command-config", cluster.command_config,
                         "--entity-type", "users", "--entity-name", "alice", *words)
    return subprocess.run(line, stdout=subprocess.PIPE, text=True, check=True,
                          timeout=TIMEOUT_S).stdout


def move(kafka: SecuredKafka, old: Logins, nodes: SecuredCluster, new: Logins,
         folder: str) -> None:
    def mirror_with(source_file: str, target_file: str) -> Mirror:
        return Mirror(kafka.thalweg, folder, kafka.servers, nodes.servers,
                      ["--from-config", source_file, "--to-config", target_file])
    source, target = old.side(kafka.servers, "admin"), new.side(nodes.servers, "admin")
    mirror = mirror_with(old.file("exporter"), new.file("importer"))
    of_alice = [acl("alice", AclOperation.READ, ResourceType.GROUP, GROUP),
                *(acl("alice", it, ResourceType.TOPIC, "eu.", ResourcePatternType.PREFIXED)
                  for it in (AclOperation.READ, AclOperation.WRITE))]
    temporary, local = (acl(it, AclOperation.WRITE, ResourceType.TOPIC, TOPIC)
                        for it in ("bob", "carol"))
    source.create(TOPIC)
    grant(source, *of_alice, temporary)
    add_user(source, "bob")
    add_user(target, "importer")
    grant(target, local)
    quotas(kafka, kafka, "--alter", "--add-config", "producer_byte_rate=1234567")
    old.side(kafka.servers, "alice").write(TOPIC, range(100))
    old.side(kafka.servers, "alice").consume(GROUP, TOPIC, 40)

    code, output = mirror_with(new.file("importer"), old.file("exporter")).attempt("check")
    assert code == EXIT_CONFIG and "certificate" in output, (code, output)
    mirror.fails("AUTHORIZATION_FAILED", "check")
    grant(source, *documented_acls("exporter", 0))
    needed = documented_acls("importer", 1)
    grant(target, *(it for it in needed if it.operation != AclOperation.CLUSTER_ACTION))
    output = mirror.fails("needs ClusterAction", "check")
    assert re.search("passwords.*bob", output), f"a user without a password is missing: {output}"
    grant(target, *needed)
    for user in ("alice", "bob"):
        add_user(target, user)
    mirror.succeeds("check")

    with mirror.running():
        await_copied(source, target, TOPIC)
        eventually("the ACLs are copied", lambda: {*of_alice, temporary} <= acls_of(target))
        revoke(source, temporary)
        eventually("a removal follows", lambda: temporary not in acls_of(target))
        eventually("the quota is copied",
                   lambda: "producer_byte_rate=1234567" in quotas(kafka, nodes, "--describe"))
        grant(source, acl("*", AclOperation.WRITE, ResourceType.TOPIC, TOPIC,
                          permission=AclPermissionType.DENY))
        assert is_denied(old.side(kafka.servers, "alice"))
        mirror.await_no_lag()
        mirror.succeeds("move-group", GROUP)
        mirror.succeeds("verify")
        mirror.succeeds("promote", TOPIC)

    alice = new.side(nodes.servers, "alice")
    assert local in acls_of(target), "an ACL that the mirror had not created was removed"
    assert alice.write(TOPIC, [100]) == [100]
    assert alice.consume(GROUP, TOPIC, 1) == [(0, 40)]
    assert is_denied(new.side(nodes.servers, "bob"))
    assert target.read(TOPIC)[:100] == source.read(TOPIC)
    mirror.fails("needs Write", "run", "--back", "--until-caught-up")
    logs = "".join(it.read_text() for it in Path(folder).glob("*.log"))
    assert password_of("exporter") not in logs and password_of("importer") not in logs
    print("records, offsets, ACLs and quotas have moved, with the permissions of the manual")


def main(thalweg: str, folder: str, jars: str) -> None:
    old = Logins(Keys(f"{folder}/old-keys"), "PLAIN")
    new = Logins(Keys(f"{folder}/new-keys"), "SCRAM-SHA-512")
    for logins in (old, new):
        logins.keys.issue("broker", "broker")
    with (SecuredKafka(thalweg, f"{folder}/kafka", jars, old) as kafka,
          SecuredCluster(thalweg, f"{folder}/nodes", new.keys, 3, 2) as nodes):
        move(kafka, old, nodes, new, folder)


if __name__ == "__main__":
    main(*sys.argv[1:])
