"""Apicurio Registry, for the tests that need a schema registry."""

import json
import urllib.request
from pathlib import Path

from confluent_kafka.schema_registry import SchemaRegistryClient, topic_subject_name_strategy
from harness import free_port, spawn

#: By default the client waits for ever for an answer. After a time-out it asks again, three times.
ANSWER_S = 30
#: By default the client first asks for a topic's "associations". Apicurio has no such path, and its
#: 404 did not arrive in one start of about fifty.
BY_TOPIC = {"subject.name.strategy": topic_subject_name_strategy}


class Registry:
    """One process, whose log is a file of the folder. It stores in Kafka, or else in memory."""

    def __init__(self, folder, program, bootstrap=None):
        port = free_port()
        self.log = Path(folder, f"registry-{port}.log")
        settings = {"quarkus.http.host": "127.0.0.1", "quarkus.http.port": port,
                    "quarkus.management.host": "127.0.0.1", "quarkus.management.port": 0}
        if bootstrap:
            settings |= {
                "apicurio.storage.kind": "kafkasql", "apicurio.storage.snapshot.location": folder,
                "apicurio.kafkasql.bootstrap.servers": bootstrap,
                "apicurio.kafkasql.consumer.poll.timeout": 500}  # it waits for empty topics
        self.process = spawn(
            ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1",
             *(f"-D{name}={value}" for name, value in settings.items()),
             "-jar", Path(program, "quarkus-run.jar")], self.log, cwd=folder)
        self.address = f"http://127.0.0.1:{port}/apis/ccompat/v7"
        self.client = SchemaRegistryClient({"url": self.address, "timeout": ANSWER_S})

    def subjects(self):
        """None as long as it has no answer."""
        assert self.process.poll() is None, "the registry ended"
        try:
            with urllib.request.urlopen(f"{self.address}/subjects", timeout=10) as reply:
                return json.load(reply)
        except OSError:
            return None

    def kill(self):
        self.process.kill()
        self.process.wait()
