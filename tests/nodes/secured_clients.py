"""The client programs, and the cases that they run; see tests/clients/security.py."""

import itertools
import json
import re
import subprocess
import threading
from concurrent.futures import Future
from dataclasses import dataclass, field

from secured_cluster import LOGIN_MODULES, PARTITIONS, PROTOCOLS, password_of
from secured_keys import STORE_PASSWORD, store_settings

CASE_TIMEOUT_S = 90
TOOLS = {"acls": "org.apache.kafka.tools.AclCommand",
         "configs": "org.apache.kafka.tools.ConfigCommand",
         "console-producer": "org.apache.kafka.tools.ConsoleProducer",
         "console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer"}


@dataclass(frozen=True)
class Login:
    """How a client connects. The defaults are the right credentials of the case's user."""

    listener: str = "SASL_SSL"
    mechanism: str = "SCRAM-SHA-256"
    #: The format of the client's key store and trust store.
    store: str = "PEM"
    authority: str = "ca"
    protocol: str | None = None
    password: str | None = None
    certificate: str | None = None
    #: Arguments of `Keys.token`.
    token: dict = field(default_factory=dict)

    def fields(self, keys, user):
        protocol = self.protocol or PROTOCOLS[self.listener]
        fields = dict.fromkeys(["ca", "certificate", "key", "mechanism", "password", "token"], "")
        fields |= {"protocol": protocol, "user": user}
        if protocol.endswith("SSL"):
            fields["ca"] = keys.authority(self.authority)
        if protocol == "SSL" and (name := self.certificate_of(user)):
            fields |= {"certificate": keys.certificate(name), "key": keys.key(name)}
        if protocol.startswith("SASL"):
            fields |= {"mechanism": self.mechanism, "password": self.password or password_of(user)}
        if fields["mechanism"] == "OAUTHBEARER":
            fields["token"] = keys.token(user, **self.token)
        return fields

    def certificate_of(self, user):
        return user if self.certificate is None else self.certificate

    def java_properties(self, keys, fields):
        properties = {"security.protocol": fields["protocol"]}
        if fields["ca"]:
            store = keys.trust_store(self.store, self.authority)
            properties |= store_settings("truststore", self.store, store)
        if fields["certificate"]:
            store = keys.key_store(self.certificate_of(fields["user"]), self.store)
            properties |= store_settings("keystore", self.store, store)
        options = f'username="{fields["user"]}" password="{fields["password"]}"'
        if fields["token"]:
            options = f'token="{fields["token"]}"'
            properties["sasl.login.callback.handler.class"] = "Security$FixedToken"
        if fields["mechanism"]:
            properties["sasl.mechanism"] = self.mechanism
            properties["sasl.jaas.config"] = f"{LOGIN_MODULES[self.mechanism]} required {options};"
        return properties

    def librdkafka_properties(self, keys, fields):
        if self.store != "PKCS12":
            return {}
        return {"ssl.certificate.location": "", "ssl.key.location": "",
                "ssl.keystore.location": keys.key_store(fields["user"], self.store),
                "ssl.keystore.password": STORE_PASSWORD}


class Client:
    """A running client program."""

    ids = itertools.count()
    #: Serialises the input of the programs, and the making of key files.
    lock = threading.Lock()

    def __init__(self, name, command):
        self.name, self.cases = name, {}
        self.process = subprocess.Popen(command.split(), stdin=subprocess.PIPE,
                                        stdout=subprocess.PIPE, text=True)
        threading.Thread(target=self.read_outcomes, daemon=True).start()

    def close(self):
        self.process.kill()
        self.process.wait()

    def read_outcomes(self):
        for line in self.process.stdout:
            outcome = json.loads(line)
            self.cases.pop(outcome["id"]).future.set_result(outcome)
        for case in list(self.cases.values()):
            case.future.set_exception(AssertionError(f"{case.name}: the program has ended"))

    def submit(self, name, fields):
        with self.lock:
            number = next(self.ids)
            case = self.cases[number] = Case(f"{self.name}: {name}", Future())
            print(json.dumps({"id": number, **fields}), file=self.process.stdin, flush=True)
        return case

    def start(self, cluster, action, user, login, topic, **more):
        """Starts a case. The group has the name of the topic, unless `more` has another."""
        with self.lock:
            fields = login.fields(cluster.keys, user)
            properties = more.pop("properties", {})
            if self.name == "java":
                properties = login.java_properties(cluster.keys, fields) | properties
            elif self.name in ("librdkafka", "kcat"):
                properties = login.librdkafka_properties(cluster.keys, fields) | properties
        return self.submit(f"{action} {topic} as {user}", {
            "action": action, "bootstrap": cluster.servers_of(login.listener), "topic": topic,
            "group": topic, "client_id": f"{self.name}-{action}", "records": 6, "padding": 0,
            "partitions": PARTITIONS, "until": "", "persistent": False, "properties": properties,
            **fields, **more})

    def tool(self, cluster, line, *patterns, config=None, text="", status=0):
        """Runs one of Apache's tools, by default as `admin`. Its output must have the patterns."""
        name, *words = line.split()
        words += ["--bootstrap-server", cluster.servers,
                  "--command-config", config or cluster.command_config]
        fields = {"action": "tool", "class": TOOLS[name], "arguments": words, "input": text}
        code, output = self.submit(line, fields).succeeds()["output"].split("\n", 1)
        assert int(code) == status, f"kafka-{line} ended with {code}: {output}"
        for pattern in patterns:
            assert re.search(pattern, output), f"kafka-{line} did not print {pattern}: {output}"
        return output


@dataclass
class Case:
    name: str
    future: Future

    def outcome(self):
        try:
            return self.future.result(CASE_TIMEOUT_S)
        except TimeoutError:
            raise AssertionError(f"{self.name}: not done after {CASE_TIMEOUT_S} s") from None

    def succeeds(self):
        outcome = self.outcome()
        assert "error" not in outcome, f"{self.name}: {outcome['error']}"
        return outcome

    def fails(self, pattern):
        error = self.outcome().get("error")
        assert error, f"{self.name}: it was not refused"
        assert re.search(pattern, error, re.IGNORECASE), f"{self.name}: not {pattern}, but {error}"
