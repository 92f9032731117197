"""One or three nodes with every kind of secure listener, configured by Kafka's keys."""

import itertools
import os
import shutil
import socket
import ssl
from pathlib import Path

from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec
from harness import TIMEOUT_S, Cluster, free_ports
from relay import HOST, Relays
from secured_keys import AUDIENCE, ISSUER, store_settings

MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]
SECURITY = "org.apache.kafka.common.security"
LOGIN_MODULES = {
    "PLAIN": f"{SECURITY}.plain.PlainLoginModule",
    "SCRAM-SHA-256": f"{SECURITY}.scram.ScramLoginModule",
    "SCRAM-SHA-512": f"{SECURITY}.scram.ScramLoginModule",
    "OAUTHBEARER": f"{SECURITY}.oauthbearer.OAuthBearerLoginModule",
}
#: The listeners that end sessions after `SESSION_MS`. Clients reach the last one through a relay
#: that records their requests.
SHORT_LISTENERS = {"SHORT": "SASL_SSL", "RECORDED": "SASL_PLAINTEXT"}
PROTOCOLS = {"SSL": "SSL", "SASL_SSL": "SASL_SSL", "SASL_PLAINTEXT": "SASL_PLAINTEXT",
             **SHORT_LISTENERS}
KEY_STORES = {"SSL": "JKS", "SASL_SSL": "PKCS12", "SHORT": "PEM"}
SESSION_MS = 3_000
PARTITIONS = 3


def password_of(user):
    return f"{user}-password"


def write_properties(path, properties):
    Path(path).write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
    os.chmod(path, 0o600)
    return path


class SecuredCluster(Cluster):
    """The user `admin` may do everything, and nobody else anything. Peer links are recorded."""

    def __init__(self, thalweg, folder, keys, count, shards):
        super().__init__(thalweg, folder, count, ["--shards", str(shards)])
        os.mkdir(folder)
        self.keys, self.jwks, self.trust_store = keys, keys.jwks(), keys.trust_store("JKS")
        self.install_certificate("broker")
        self.users = write_properties(f"{folder}/users", {"admin": password_of("admin")})
        self.secret = Path(f"{folder}/secret")
        self.secret.touch(mode=0o600)
        self.secret.write_text("only these nodes know it\n")
        pairs = list(itertools.product(self.nodes, [*PROTOCOLS, "CONTROLLER"]))
        self.ports = dict(zip(pairs, free_ports(len(pairs))))
        self.published = {pair: f"{HOST}:{port}" for pair, port in self.ports.items()}
        #: What was sent on each connection to these listeners.
        self.streams = {"RECORDED": [], "CONTROLLER": []}
        relays = Relays()
        for node, name in itertools.product(self.nodes, self.streams):
            self.published[node, name] = relays.add(self.ports[node, name],
                                                    streams=self.streams[name])
        self.addresses = {node: self.published[node, "SASL_SSL"] for node in self.nodes}
        self.servers = self.servers_of("SASL_SSL")
        self.command_config = write_properties(f"{folder}/admin.properties", {
            "security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.jaas.config": f'{LOGIN_MODULES["SCRAM-SHA-512"]} required username="admin" '
                                f'password="{password_of("admin")}";',
            **store_settings("truststore", "PEM", keys.authority())})
        self.admin = None

    def __enter__(self):
        super().__enter__()
        try:
            self.await_healthy()
        except BaseException:
            self.__exit__()
            raise
        self.admin = AdminClient({
            "bootstrap.servers": self.servers, "security.protocol": "SASL_SSL", "log_level": 0,
            "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "admin",
            "sasl.password": password_of("admin"), "ssl.ca.location": self.keys.authority()})
        return self

    def servers_of(self, listener):
        return ",".join(self.published[node, listener] for node in self.nodes)

    def key_store(self, listener):
        return f"{self.folder}/keystore.{KEY_STORES[listener].lower()}"

    def install_certificate(self, name):
        """Replaces every key store as a certificate manager does: by renaming a new file."""
        for listener, kind in KEY_STORES.items():
            shutil.copy(self.keys.key_store(name, kind), f"{self.folder}/new")
            os.rename(f"{self.folder}/new", self.key_store(listener))

    def listener_settings(self, name):
        settings = {}
        if name in KEY_STORES:
            settings |= store_settings("keystore", KEY_STORES[name], self.key_store(name))
        if name == "SSL":
            return settings | store_settings("truststore", "JKS", self.trust_store) | {
                "ssl.client.auth": "required",
                "ssl.principal.mapping.rules": "RULE:^CN=(.*?),OU=apps,O=Example$/$1/L,DEFAULT"}
        if name in SHORT_LISTENERS:
            settings["connections.max.reauth.ms"] = SESSION_MS
        for mechanism, module in LOGIN_MODULES.items():
            settings[f"{mechanism.lower()}.sasl.jaas.config"] = f"{module} required;"
        # On the other listeners, PLAIN checks the stored SCRAM credentials.
        if name == "SASL_PLAINTEXT":
            users = " ".join(f'user_{user}="{password_of(user)}"' for user in ("writer", "reader"))
            settings["plain.sasl.jaas.config"] = f"{LOGIN_MODULES['PLAIN']} required {users};"
        settings["oauthbearer.sasl.server.callback.handler.class"] = (
            f"{SECURITY}.oauthbearer.OAuthBearerValidatorCallbackHandler")
        return settings

    def settings(self, node):
        protocols = {**PROTOCOLS, "CONTROLLER": "PLAINTEXT"}
        return {
            "process.roles": "broker,controller", "node.id": node, "log.dirs": self.data(node),
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters":
                ",".join(f"{it}@{self.published[it, 'CONTROLLER']}" for it in self.nodes),
            "listener.security.protocol.map": ",".join(map(":".join, protocols.items())),
            "listeners": ",".join(f"{it}://{HOST}:{self.ports[node, it]}" for it in protocols),
            "advertised.listeners":
                ",".join(f"{it}://{self.published[node, it]}" for it in PROTOCOLS),
            "group.initial.rebalance.delay.ms": 0,
            "peer.secret.file": self.secret,
            "sasl.enabled.mechanisms": ",".join(MECHANISMS),
            "sasl.initial.users.file": self.users,
            "sasl.oauthbearer.jwks.endpoint.url": f"file:{self.jwks}",
            "sasl.oauthbearer.expected.issuer": ISSUER,
            "sasl.oauthbearer.expected.audience": AUDIENCE,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin",
            "audit.log.file": f"{self.data(node)}.audit",
            **{f"listener.name.{name.lower()}.{key}": value
               for name in PROTOCOLS for key, value in self.listener_settings(name).items()},
        }

    def node_options(self, node):
        return ["--config", write_properties(f"{self.data(node)}.properties", self.settings(node))]

    def command(self, servers, *words):
        return super().command(servers, *words, "--command-config", self.command_config)

    def is_healthy(self, node):
        if len(self.nodes) > 1:
            return super().is_healthy(node)
        return self.command(self.servers, "status").returncode == 0

    def text(self, suffix):
        """Returns the `log` or `audit` files of all nodes."""
        return "".join(Path(f"{self.data(node)}.{suffix}").read_text() for node in self.nodes)

    def create_topics(self, names, partitions=PARTITIONS):
        topics = [NewTopic(name, partitions, len(self.nodes)) for name in names]
        for created in self.admin.create_topics(topics).values():
            created.result(TIMEOUT_S)
        self.until("the topics have leaders", lambda: self.record_counts(names, partitions))

    def record_counts(self, topics, partitions=PARTITIONS):
        """Returns the number of records of each topic, or None if a leader did not answer."""
        latest = {TopicPartition(topic, partition): OffsetSpec.latest()
                  for topic in topics for partition in range(partitions)}
        counts = dict.fromkeys(topics, 0)
        try:
            # librdkafka would keep using the leaders that it has cached.
            self.admin.list_topics(timeout=5)
            for partition, end in self.admin.list_offsets(latest, request_timeout=5).items():
                counts[partition.topic] += end.result().offset
        except KafkaException:
            return None
        return counts

    def serves(self, name):
        """Returns whether every TLS listener of every running node presents this certificate."""
        expected = ssl.PEM_cert_to_DER_cert(Path(self.keys.certificate(name)).read_text())
        return all(self.served_certificate(self.ports[node, listener]) == expected
                   for node in self.processes for listener in KEY_STORES)

    def served_certificate(self, port):
        context = ssl.create_default_context(cafile=self.keys.authority())
        # The clients all choose TLS 1.3.
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.load_cert_chain(self.keys.certificate("reader"), self.keys.key("reader"))
        with (socket.create_connection((HOST, port), TIMEOUT_S) as plain,
              context.wrap_socket(plain, server_hostname=HOST) as secured):
            return secured.getpeercert(binary_form=True)
