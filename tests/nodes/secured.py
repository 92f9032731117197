"""Real clients against secured brokers.

    secured.py THALWEG FOLDER one|three|steering LIBRARY=COMMAND...

`one` and `three` are the number of nodes. On both, every library logs in with each mechanism that
it has, and is refused with each kind of bad credential. Users, ACLs and quotas are set by Apache's
tools, so `java` must be among the libraries.
"""

import argparse
import contextlib
import functools
import itertools
import json
import os
import re
import signal
import struct
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from secured_clients import Client, Login
from secured_cluster import MECHANISMS, SecuredCluster, password_of, write_properties
from secured_keys import STORE_PASSWORD, Keys

ACCEPTED = {
    "ssl": Login("SSL"),
    "ssl-pkcs12": Login("SSL", store="PKCS12"),
    "ssl-jks": Login("SSL", store="JKS"),
    **{f"{listener}-{mechanism}".lower(): Login(listener, mechanism)
       for listener in ("SASL_SSL", "SASL_PLAINTEXT") for mechanism in MECHANISMS},
}
STORE_READERS = {"PKCS12": ("java", "librdkafka", "kcat"), "JKS": ("java",)}

#: kafka-python and aiokafka may drop a response that they read after the end of the connection.
SASL_ERROR = r"authenticat|socket disconnected|Connection at \S+ closed"
#: kafkajs and aiokafka ignore the refusal of a token, and are disconnected at their next request.
TOKEN_ERROR = f"{SASL_ERROR}|invalid_token|closed"
#: In TLS 1.3 the client's handshake ends before the broker has seen its certificate, so some
#: libraries report only the closed connection.
TLS_ERROR = "alert|tls:|certificate|SslAuthentication|closed|disconnected|reset|broken pipe"
ACL_ERROR = "authoriz|needs an ACL|Failed to find group coordinator"
REFUSED = {
    **{f"wrong-password-{it.lower()}": (Login(mechanism=it, password="wrong-password"), SASL_ERROR)
       for it in MECHANISMS[:3]},
    "wrong-password-jaas": (Login("SASL_PLAINTEXT", "PLAIN", password="wrong"), SASL_ERROR),
    "unsigned-token": (Login(mechanism="OAUTHBEARER", token={"signer": None}), TOKEN_ERROR),
    "expired-token": (Login(mechanism="OAUTHBEARER", token={"seconds_left": -600}), TOKEN_ERROR),
    "foreign-token": (Login(mechanism="OAUTHBEARER", token={"signer": "other"}), TOKEN_ERROR),
    "other-audience": (Login(mechanism="OAUTHBEARER", token={"audience": "web"}), TOKEN_ERROR),
    "expired-certificate": (Login("SSL", certificate="expired"), TLS_ERROR),
    "foreign-certificate": (Login("SSL", certificate="foreign"), TLS_ERROR),
    "no-certificate": (Login("SSL", certificate=""), TLS_ERROR),
    "untrusted-broker": (Login(authority="foreign-ca"), TLS_ERROR),
}
#: The topic of all refused producers, which must stay empty.
REFUSED_TOPIC = "app-refused"
CASES_AT_ONCE = 14

#: The libraries that implement KIP-368. The others are disconnected, and connect again.
REAUTHENTICATING = ("java", "librdkafka", "franz-go", "sarama", "kafkajs", "kafka-python")
PRODUCE, SASL_HANDSHAKE = 0, 17
#: The libraries whose programs report the throttle time, and for which steering is checked.
MAIN_LIBRARIES = ("java", "librdkafka")
#: The first ten seconds' worth of a quota are not throttled. Each node has the whole quota, so all
#: records go to one partition.
QUOTA_BYTES_PER_S = 10_000
THROTTLED = {"records": 26, "padding": 5_000, "partitions": 1}


def make_keys(folder):
    keys = Keys(f"{folder}/keys")
    keys.issue("broker", "broker", key_type="RSA")
    keys.issue("renewed", "broker")
    # The mapping rule makes the user name from these.
    keys.issue("writer", "Writer")
    keys.issue("reader", "Reader", key_type="RSA")
    keys.issue("expired", "Writer", days_left=-1)
    keys.issue("foreign", "Writer", authority="foreign-ca")
    return keys


def supports(client, login):
    if client.name == "kcat" and login.mechanism == "OAUTHBEARER":
        return login.token == {"signer": None}
    return login.store == "PEM" or client.name in STORE_READERS[login.store]


def run_all(checks):
    """Runs the checks side by side, and reports all that fail."""
    with ThreadPoolExecutor(CASES_AT_ONCE) as pool:
        errors = [it.exception() for it in [pool.submit(check) for check in checks]]
    failures = [f"{type(error).__name__}: {error}" for error in errors if error]
    assert not failures, "\n".join(failures)


def tools_set_up_users_acls_and_quotas(cluster, clients):
    tool = functools.partial(clients["java"].tool, cluster)
    # Kafka refuses a request that changes one user twice.
    for user, mechanism in itertools.product(["writer", "reader", "limited"], MECHANISMS[1:3]):
        tool(f"configs --alter --user {user} --add-config "
             f"{mechanism}=[iterations=4096,password={password_of(user)}]", "Completed")
    tool("configs --describe --user writer", "SCRAM-SHA-256=iterations=4096", "SCRAM-SHA-512=")

    grant = "acls --add --resource-pattern-type prefixed --topic app-"
    tool(f"{grant} --producer --allow-principal User:writer --allow-principal User:limited")
    tool(f"{grant} --consumer --group app- --allow-principal User:reader "
         "--allow-principal User:limited --allow-principal User:removed")
    tool("acls --add --deny-principal User:reader --operation Read --topic app-mistake")
    tool("acls --remove --force --topic app-mistake")
    listed = tool("acls --list", "User:writer, host=\\*, operation=WRITE, permissionType=ALLOW",
                  "resourceType=GROUP, name=app-, patternType=PREFIXED")
    assert "app-mistake" not in listed, listed

    entity = "--entity-type users --entity-name limited --entity-type clients --entity-default"
    tool(f"configs --alter {entity} --add-config producer_byte_rate={QUOTA_BYTES_PER_S},"
         f"consumer_byte_rate={QUOTA_BYTES_PER_S}", "Completed")
    tool(f"configs --describe {entity}", f"producer_byte_rate={QUOTA_BYTES_PER_S}")


def tools_have_only_the_rights_of_their_user(cluster, clients):
    def config_of(user):
        login = Login()
        properties = login.java_properties(cluster.keys, login.fields(cluster.keys, user))
        return write_properties(f"{cluster.folder}/{user}.properties", properties)

    tool = functools.partial(clients["java"].tool, cluster)
    cluster.create_topics(["app-console"])
    tool("console-producer --topic app-console", config=config_of("writer"), text="a line\n")
    tool("console-consumer --topic app-console --group app-console --from-beginning "
         "--max-messages 1 --timeout-ms 60000", "a line", config=config_of("reader"))
    for line in ["acls --add --allow-principal User:writer --operation All --cluster",
                 "configs --alter --user admin --add-config SCRAM-SHA-256=[password=taken]",
                 "configs --alter --user limited --add-config producer_byte_rate=1"]:
        tool(line, "ClusterAuthorizationException", config=config_of("writer"), status=1)


def right_credentials_produce_and_consume(cluster, clients):
    def check(client, login, topic):
        # Half of the consumers that can do so use the protocol of KIP-848.
        is_new = client.name in MAIN_LIBRARIES and login.listener == "SASL_SSL"
        properties = {"group.protocol": "consumer"} if is_new else {}
        sent = client.start(cluster, "produce", "writer", login, topic).succeeds()
        read = client.start(cluster, "consume", "reader", login, topic, properties=properties)
        assert read.succeeds()["records"] == sent["records"], read

    cases = [(client, login, f"app-{client.name}-{name}") for name, login in ACCEPTED.items()
             for client in clients.values() if supports(client, login)]
    cluster.create_topics([topic for _, _, topic in cases])
    run_all(functools.partial(check, *case) for case in cases)
    return f"{len(cases)} cases"


def bad_credentials_and_missing_acls_are_refused(cluster, clients):
    def check(client, name, pattern, *arguments, **more):
        case = client.start(cluster, *arguments, **more)
        case.name += f" ({name})"
        case.fails(pattern)

    cluster.create_topics([REFUSED_TOPIC, "private"])
    cases = [(name, pattern, "produce", "writer", login, REFUSED_TOPIC)
             for name, (login, pattern) in REFUSED.items()]
    cases += [("unknown user", SASL_ERROR, "produce", "nobody", Login(), REFUSED_TOPIC),
              ("no Write", ACL_ERROR, "produce", "reader", Login("SSL"), REFUSED_TOPIC),
              ("no Describe", ACL_ERROR, "produce", "writer", Login(), "private"),
              ("no Read", ACL_ERROR, "consume", "writer", Login(), REFUSED_TOPIC)]
    checks = [functools.partial(check, client, *case)
              for case in cases for client in clients.values() if supports(client, case[4])]
    run_all(checks)
    counts = cluster.record_counts([REFUSED_TOPIC, "private"])
    assert counts == {REFUSED_TOPIC: 0, "private": 0}, counts
    return f"{len(checks)} cases"


def a_wrong_protocol_is_logged_with_the_setting(cluster, clients):
    def check(listener):
        client_id = f"plaintext-on-{listener.lower()}"
        login = Login(listener, protocol="PLAINTEXT")
        # Java would take a TLS alert for the length of a response, and run out of memory.
        clients["java"].start(cluster, "produce", "writer", login, REFUSED_TOPIC,
                              client_id=client_id, properties={"max.block.ms": 1_000}
                              ).fails("TimeoutException")
        line = re.compile(f"(?m)^(?=.*{client_id}).*security.protocol={listener}")
        cluster.until(f"{line.pattern} is logged", lambda: line.search(cluster.text("log")))

    run_all(functools.partial(check, listener) for listener in ("SASL_SSL", "SASL_PLAINTEXT"))


def a_quota_throttles(cluster, clients):
    topics = {name: f"app-{name}-quota" for name in MAIN_LIBRARIES}
    cluster.create_topics(list(topics.values()))
    # The consumers start with all records there, or the producers would set their rate.
    for action in ("produce", "consume"):
        started = time.monotonic()
        cases = [clients[name].start(cluster, action, "limited", Login(), topic, **THROTTLED)
                 for name, topic in topics.items()]
        for case in cases:
            assert case.succeeds()["throttle_ms"] > 0, f"{case.name}: it was not throttled"
        assert time.monotonic() - started > 1, f"{action}: it was not delayed"


def a_removed_user_is_disconnected(cluster, clients):
    def have_joined():
        for case in cases:
            assert not case.future.done(), f"{case.name}: {case.outcome()}"
        groups = cluster.admin.describe_consumer_groups(topics).values()
        return all(not group.exception() and group.result().members for group in groups)

    alter = "configs --alter --user removed"
    topics = [f"app-{name}-removed" for name in MAIN_LIBRARIES]
    clients["java"].tool(
        cluster, f"{alter} --add-config SCRAM-SHA-256=[password={password_of('removed')}]")
    cluster.create_topics(topics)
    # These would wait for ever: the listener has no re-authentication, and the ACLs stay.
    cases = [clients[name].start(cluster, "consume", "removed", Login(), topic)
             for name, topic in zip(MAIN_LIBRARIES, topics)]
    cluster.until("the consumers have joined", have_joined)

    clients["java"].tool(cluster, f"{alter} --delete-config SCRAM-SHA-256")

    for case in cases:
        case.fails(SASL_ERROR)


def await_records(cluster, topics, cases):
    """Waits until every partition of the topics has had several more records."""
    def has_grown():
        for case in cases:
            assert not case.future.done(), f"{case.name}: {case.outcome()}"
        counts = cluster.record_counts(topics) or {}
        return counts and all(count >= first.setdefault(topic, count) + 9
                              for topic, count in counts.items())

    first = {}
    cluster.until(f"{topics} have more records", has_grown)


@contextlib.contextmanager
def load(cluster, clients, listener):
    """Runs a producer and a consumer of each library, and yields a function that waits until all
    have written more. At the end, each consumer must have read every acknowledged record."""
    until = Path(f"{cluster.folder}/end-of-{listener}")
    # kcat reads its input in blocks.
    topics = {name: f"app-{name}-{listener.lower()}" for name in clients if name != "kcat"}
    cluster.create_topics(list(topics.values()))
    pairs = [[clients[name].start(cluster, action, user, Login(listener, mechanism), topic,
                                  until=str(until), persistent=True)
              for action, user, mechanism in [("produce", "writer", next_mechanism),
                                              ("consume", "reader", "SCRAM-SHA-512")]]
             for (name, topic), next_mechanism in zip(topics.items(), itertools.cycle(MECHANISMS))]
    await_progress = functools.partial(
        await_records, cluster, list(topics.values()), list(itertools.chain(*pairs)))
    await_progress()
    yield await_progress
    await_progress()
    until.touch()
    for producer, consumer in pairs:
        assert producer.succeeds()["records"] == consumer.succeeds()["records"], consumer


def requests_of(stream):
    """Yields the API key and the client id of each complete request."""
    while len(stream) >= 14:
        size, key, _, _, id_length = struct.unpack_from(">ihhih", stream)
        yield key, stream[14:14 + id_length].decode()
        stream = stream[4 + size:]


def sessions_are_renewed_on_the_same_connection(cluster, clients):
    def renewed():
        """Returns the clients that have produced after their third login on one connection."""
        found = set()
        for stream, _ in list(cluster.streams["RECORDED"]):
            logins = 0
            for key, client_id in requests_of(bytes(stream)):
                logins += key == SASL_HANDSHAKE
                if key == PRODUCE and logins >= 3:
                    found.add(client_id)
        return found

    missing = {f"{name}-produce" for name in REAUTHENTICATING if name in clients}
    with load(cluster, clients, "RECORDED") as await_progress:
        deadline = time.monotonic() + 60
        while missing := missing - renewed():
            assert time.monotonic() < deadline, f"no re-authentication by {missing}"
            await_progress()


def rotation_and_a_killed_node_lose_nothing(cluster, clients):
    def errors():
        return cluster.text("log").count(cluster.key_store("SHORT"))

    cluster.keys.key_store("renewed", "JKS")
    with load(cluster, clients, "SHORT") as await_progress:
        assert cluster.serves("broker")
        before = errors()
        Path(cluster.key_store("SHORT")).write_text("not a key store\n")
        cluster.until("the bad key store is logged", lambda: errors() > before)
        assert cluster.serves("broker"), "a bad key store has replaced a good one"

        cluster.install_certificate("renewed")
        cluster.until("the new certificate is served", lambda: cluster.serves("renewed"))
        await_progress()

        cluster.end([1], signal.SIGKILL)
        await_progress()
        cluster.start(1)
        cluster.await_healthy()
    cluster.verify()


def peer_links_carry_no_plaintext(cluster, _clients):
    streams = [bytes(stream) for pair in cluster.streams["CONTROLLER"] for stream in pair]
    size = sum(map(len, streams))
    assert size > THROTTLED["records"] * THROTTLED["padding"], f"only {size} bytes were recorded"
    for text in (b"record-", b" " * 100, b"app-java", b"User:writer", b"limited"):
        assert not any(text in stream for stream in streams), f"{text} was sent in plaintext"
    return f"{size} bytes"


def loadgen_logs_in_and_verifies_its_records(cluster, _clients):
    line = [Path(cluster.thalweg).with_name("loadgen"), "produce", "--records", "20000",
            "--warm-up", "0", "--broker", cluster.servers,
            "--command-config", cluster.command_config]
    told = subprocess.run(line, capture_output=True, text=True, timeout=120, check=False)
    assert told.returncode == 0 and "read back" in told.stdout, f"{told.stdout}{told.stderr}"


def logs_have_the_events_and_no_secret(cluster, _clients):
    def missing():
        lines = cluster.text("audit").splitlines(keepends=True)
        events = [json.loads(line) for line in lines if line.endswith("\n")]
        return [wanted for wanted in expected
                if not any(wanted.items() <= event.items() for event in events)]

    expected = [{"event": "login", "principal": "User:writer", "via": via}
                for via in ["TLS", *MECHANISMS]]
    expected += [{"event": "login_failed", "via": via} for via in MECHANISMS]
    expected += [{"event": "changed", "principal": "User:admin"},
                 {"event": "denied", "principal": "User:reader", "operation": "Write",
                  "resource": f"Topic:{REFUSED_TOPIC}"}]
    with contextlib.suppress(AssertionError):
        cluster.until("the audit log is complete", lambda: not missing())
    assert not missing(), f"the audit log lacks {missing()}"
    # Every token starts with the last of these.
    secrets = [STORE_PASSWORD, *map(password_of, ["admin", "writer", "reader", "wrong"]), "eyJhbGc"]
    for line in (cluster.text("log") + cluster.text("audit")).splitlines():
        assert not any(secret in line for secret in secrets), f"a secret is logged: {line}"


def report(check, cluster, clients):
    started = time.monotonic()
    remark = check(cluster, clients)
    print(f"{check.__name__.replace('_', ' ')}{f': {remark}' if remark else ''} "
          f"({time.monotonic() - started:.1f} s)", flush=True)


def check_cluster(cluster, clients):
    run = functools.partial(report, cluster=cluster, clients=clients)
    is_single = len(cluster.nodes) == 1
    run(tools_set_up_users_acls_and_quotas)
    if is_single:
        # The broker limits the rate of such warnings, so these clients come before other failures.
        run(a_wrong_protocol_is_logged_with_the_setting)
    # These mostly wait.
    run_all(functools.partial(run, check) for check in [
        tools_have_only_the_rights_of_their_user, right_credentials_produce_and_consume,
        bad_credentials_and_missing_acls_are_refused, a_quota_throttles,
        a_removed_user_is_disconnected])
    if is_single:
        run(sessions_are_renewed_on_the_same_connection)
        run(loadgen_logs_in_and_verifies_its_records)
    else:
        run(rotation_and_a_killed_node_lose_nothing)
        run(peer_links_carry_no_plaintext)
    run(logs_have_the_events_and_no_secret)


def check_steering(cluster, client):
    cluster.create_topics(["steady"], partitions=1)
    cases = [client.start(cluster, action, "admin", Login(), "steady", records=2_000, partitions=1)
             for action in ("consume", "produce")]
    for case in cases:
        case.succeeds()
    # The shards log their counts when they stop.
    cluster.end(cluster.nodes, signal.SIGTERM)
    judge = Path(__file__).parent.parent / "clients/steering.py"
    subprocess.run([sys.executable, judge, client.name, "single", f"{cluster.data(1)}.log"],
                   check=True)


def main():
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("thalweg")
    parser.add_argument("folder", type=os.path.abspath)
    parser.add_argument("part", choices=["one", "three", "steering"])
    parser.add_argument("clients", nargs="+", type=lambda text: text.split("=", 1))
    given = parser.parse_args()
    with contextlib.ExitStack() as stack:
        clients = {name: stack.enter_context(contextlib.closing(Client(name, command)))
                   for name, command in given.clients}
        keys = make_keys(given.folder)
        if given.part == "steering":
            # Each client has a broker of its own, so that the log is about no other.
            for name, client in clients.items():
                with SecuredCluster(given.thalweg, f"{given.folder}/{name}", keys, 1, 8) as cluster:
                    check_steering(cluster, client)
            return
        count = 1 if given.part == "one" else 3
        with SecuredCluster(given.thalweg, f"{given.folder}/nodes", keys, count, 2) as cluster:
            check_cluster(cluster, clients)
            cluster.end(cluster.nodes, signal.SIGTERM)


if __name__ == "__main__":
    main()
