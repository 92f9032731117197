"""A real Prometheus scrapes three nodes: their figures are right, every query of the dashboard has
results, and alerts fire in staged faults.

usage: prometheus.py THALWEG FOLDER

The rules are those of `thalweg metrics rules` without their delays, which alert_rules.py tests.
Only the lag alert of a slow consumer keeps a short one, which a hole in its series would restart.
A group is stalled only after a minute, so that fault is staged only if THALWEG_LONG is set. Only
root can stage a full disk.
"""

import contextlib
import json
import os
import re
import resource
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

from alert_rules import MANUAL
from confluent_kafka import Consumer, Producer, TopicPartition
from dashboard import HEALTH, first_queries, load
from harness import TIMEOUT_S, Cluster, SingleNode, free_ports, running, wait_for
from secured_keys import Keys

HOST = "127.0.0.1"
POLL_S = 0.25
PARTITIONS, RECORDS = 6, 50
#: The records of a partition are this far apart, so that the lag of a wrong one is noticed.
SPACING_S = 20
#: Where the consumer stops in each partition. The oldest record that it leaves is 10 minutes old.
COMMITS = [45, 20, 50, 33, 50, 21]
LAG_ERROR_MAX_S = 6
#: Stands for the five minutes of the lag alert. The brokers measure lag three times in it.
LAG_DELAY_S = 12
DISK_MARK = "log.retention.disk.percent"
#: How long a starved node is stopped at a time: longer than a turn of its event loop may take.
STOP_S = 0.03
#: How long a slow follower is stopped: longer than a Produce may take.
PAUSE_S = 0.8
#: More than a shard has written, except for the one whose journal is to fail.
SEARCHED_BYTES = 8 << 20
#: The size of the records that fill a disk.
RECORD_BYTES = 900_000
#: The nodes in the order in which they are killed. The last one stays, and its disk gets full.
FIRST, SECOND, LAST = 1, 2, 3
#: These depend on the machine, or on the elections of a start.
MAY_ALWAYS_FIRE = {"DiskSpaceLow", "ProduceSlow", "RecordsSlow", "EventLoopSlow", "LeadersFlapping"}

http = build_opener(ProxyHandler({}))


class Nodes(Cluster):
    """Each node also has a metrics port, and a TLS listener with a certificate of its own."""

    def __init__(self, thalweg: str, folder: str) -> None:
        secret = Path(folder, "secret")
        secret.touch(mode=0o600)
        secret.write_text("only these nodes know it\n")
        super().__init__(thalweg, folder, 3, ["--shards", "2", "--peer-secret-file", str(secret)])
        taken = f"{self.servers},{self.peers}".split(",")
        free = [it for port in free_ports(13) if (it := f"{HOST}:{port}") not in taken]
        self.metrics, self.tls = dict(zip(self.nodes, free)), dict(zip(self.nodes, free[3:]))
        self.prometheus = free[6]
        self.keys = Keys(f"{folder}/keys")
        for node in self.nodes:
            self.keys.issue(f"n{node}", "broker")

    def node_options(self, node: int) -> list[str]:
        return ["--node-id", str(node), "--data-dir", self.data(node), "--peers", self.peers,
                "--listen", f"PLAINTEXT://{self.addresses[node]},SSL://{self.tls[node]}",
                "--metrics", self.metrics[node],
                # The alerts about slow commits need a slow node that stays in the ISR.
                "--override=auto.demote.enable=false",
                f"--override=ssl.key.location={self.keys.key(f'n{node}')}",
                f"--override=ssl.certificate.location={self.keys.certificate(f'n{node}')}"]

    def replicas(self, topic: str) -> list[list[int]]:
        """Returns the nodes of each partition's replicas, the leader first."""
        [described] = json.loads(self.run(f"topic describe {topic} --output json"))
        ids = [[it["leader"], *it["replicas"]] for it in described["partitions"]]
        # A broker id is the node's number times 1000, plus a shard.
        return [list(dict.fromkeys(broker // 1_000 for broker in it)) for it in ids]

    def run(self, line: str) -> str:
        servers = ",".join(self.addresses[node] for node in self.processes)
        return subprocess.check_output([self.thalweg, *line.split(), "--bootstrap-server", servers],
                                       text=True, timeout=TIMEOUT_S)

    def client_settings(self) -> dict:
        return {"bootstrap.servers": self.servers, "log_level": 0}

    def printed(self, what: str) -> str:
        return subprocess.check_output([self.thalweg, "metrics", what], text=True)


def await_equal(what: str, find: Callable[[], object], expected: object) -> None:
    wait_for(f"{what} is {expected}", lambda: find() == expected, poll_s=POLL_S, describe=find)
    print(f"{what}: {expected}", flush=True)


class Prometheus:
    def __init__(self, address: str) -> None:
        self.url = f"http://{address}"

    def is_ready(self) -> bool:
        with contextlib.suppress(OSError), http.open(f"{self.url}/-/ready", timeout=TIMEOUT_S):
            return True
        return False

    def get(self, path: str, **parameters: object) -> dict:
        url = f"{self.url}/api/v1/{path}?{urlencode(parameters)}"
        try:
            with http.open(url, timeout=TIMEOUT_S) as response:
                return json.load(response)["data"]
        except HTTPError as error:
            raise AssertionError(f"{parameters}: {error.read()}") from error

    def values(self, query: str) -> list[float]:
        return [float(it["value"][1]) for it in self.get("query", query=query)["result"]]

    def labels(self, query: str, label: str) -> list[str]:
        return sorted(it["metric"][label] for it in self.get("query", query=query)["result"])

    def await_values(self, query: str, *expected: float) -> None:
        await_equal(query, lambda: self.values(query), list(expected))

    def firing(self) -> dict[str, str]:
        """Returns the summary of each alert that fires."""
        alerts = [it for it in self.get("alerts")["alerts"] if it["state"] == "firing"]
        found = {it["labels"]["alertname"].removeprefix("Thalweg"): it["annotations"]["summary"]
                 for it in alerts}
        # A template that fails, or names a missing label, leaves these traces.
        assert not any(re.search(r"<|%!|^ |  | \.", it) for it in found.values()), found
        return found

    def await_alerts(self, *names: str) -> dict[str, str]:
        await_equal("firing", lambda: sorted(self.firing().keys() & names), sorted(names))
        return self.firing()

    def fires_on(self, name: str, instance: str) -> bool:
        query = f'ALERTS{{alertname="Thalweg{name}",alertstate="firing",instance="{instance}"}}'
        return bool(self.values(query)) and name in self.firing()

    def await_alert_on(self, name: str, instance: str) -> None:
        await_equal(name, lambda: self.fires_on(name, instance), True)

    def await_silence(self) -> None:
        await_equal("firing", lambda: sorted(self.firing().keys() - MAY_ALWAYS_FIRE), [])


@contextlib.contextmanager
def start_prometheus(folder: Path, address: str, targets: list[str],
                     rules: str) -> Iterator[Prometheus]:
    (folder / "scaled.yml").write_text(rules)
    (folder / "prometheus.yml").write_text(json.dumps({
        "global": {"scrape_interval": "1s", "evaluation_interval": "500ms"},
        "rule_files": ["scaled.yml"],
        "scrape_configs": [{"job_name": "thalweg", "static_configs": [{"targets": targets}]}]}))
    command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb",
               f"--web.listen-address={address}"]
    with running(command, folder / "prometheus.log", cwd=folder):
        yield Prometheus(address)


def undelayed_rules(nodes: Nodes) -> str:
    rules = re.sub(r"(?m)^ +for: .*\n", "", nodes.printed("rules"))
    # An open transaction cannot be backdated, as records can.
    rules = rules.replace("transaction_seconds) > 300", "transaction_seconds) > 1")
    # Over five minutes, a short fault would not reach the 99th percentile.
    return re.sub(r"(_seconds_bucket.*)\[5m\]", r"\1[10s]", rules)


@contextlib.contextmanager
def small_disk(folder: str) -> Iterator[Path | None]:
    """Mounts a file system for the last node, and yields its path. Yields None without root."""
    if os.geteuid() != 0:
        yield None
        return
    path = Path(folder, f"n{LAST}")
    path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8g,mode=700", "none", path], check=True)
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def produce(nodes: Nodes) -> float:
    """Fills the topic `orders`, and returns the timestamp of each partition's first record."""
    first_s = int(time.time()) - RECORDS * SPACING_S
    # Lag counts from the start of a batch, and the consumer is to stop at one.
    producer = Producer(nodes.client_settings()
                        | {"enable.idempotence": True, "batch.num.messages": 1})
    for offset in range(RECORDS):
        for partition in range(PARTITIONS):
            producer.produce("orders", b"record", partition=partition,
                             timestamp=(first_s + offset * SPACING_S) * 1_000)
    assert producer.flush(TIMEOUT_S) == 0
    return first_s


def consume(nodes: Nodes, offsets: list[int]) -> None:
    """Commits these offsets as a consumer of the group `billing`, which then stops."""
    consumer = Consumer(nodes.client_settings()
                        | {"group.id": "billing", "enable.auto.commit": False})
    consumer.assign([TopicPartition("orders", 0, 0)])
    assert consumer.poll(TIMEOUT_S).error() is None
    consumer.commit(offsets=[TopicPartition("orders", *it) for it in enumerate(offsets)],
                    asynchronous=False)
    consumer.close()


def listed_lags(nodes: Nodes) -> dict[str, int | None]:
    # The command fails while a node that it asks still lists a killed one.
    with contextlib.suppress(subprocess.CalledProcessError):
        return {it["group"]: it["lag"] for it in json.loads(nodes.run("group list --output json"))}
    return {}


def end_offsets(nodes: Nodes, topic: str) -> list[int | None]:
    [described] = json.loads(nodes.run(f"topic describe {topic} --output json"))
    return [it["end_offset"] for it in described["partitions"]]


def check_stored_bytes(nodes: Nodes, prometheus: Prometheus) -> None:
    [described] = json.loads(nodes.run("topic describe orders --output json"))
    of_replicas = sum(it["size_bytes"] * len(it["replicas"]) for it in described["partitions"])

    prometheus.await_values('sum(thalweg_topic_stored_bytes{topic="orders"})', of_replicas)


def check_stopped_consumer(nodes: Nodes, prometheus: Prometheus, first_s: float) -> None:
    consume(nodes, COMMITS)

    records = PARTITIONS * RECORDS - sum(COMMITS)
    prometheus.await_values('thalweg_group_lag_records{group="billing",topic="orders"}', records)
    await_equal("group list", lambda: listed_lags(nodes).get("billing"), records)
    assert "billing" in prometheus.await_alerts("GroupLagging")["GroupLagging"]
    series = 'thalweg_group_lag_seconds{group="billing",topic="orders"}'
    oldest_s = first_s + min(COMMITS) * SPACING_S
    # The timestamp is that of the scrape, so the time of the query does not matter.
    error = f"abs({series} - (timestamp({series}) - {oldest_s}))"
    prometheus.await_values(f"{error} <= bool {LAG_ERROR_MAX_S}", 1)


def check_slow_consumer(thalweg: str, folder: Path) -> None:
    """A consumer works through old records, while their segment is sealed and its index leaves the
    memory. This has a node of its own, because the other checks need journals with little data."""
    folder.mkdir()
    rules = subprocess.check_output([thalweg, "metrics", "rules"], text=True)
    rules = rules.replace("for: 5m", f"for: {LAG_DELAY_S}s")
    with (SingleNode(thalweg, str(folder)) as node,
          start_prometheus(folder, f"{HOST}:{free_ports(1)[0]}", [node.metrics], rules) as server):
        node.await_ready()
        node.run("topic", "create", "orders", "--partitions", 2)
        settings = {"bootstrap.servers": node.servers, "log_level": 0}
        producer = Producer(settings | {"batch.num.messages": 2})
        for number in range(4_000):
            producer.produce("orders", b"record", partition=0,
                             timestamp=int(time.time() - 600) * 1_000 + number)
        assert producer.flush(TIMEOUT_S) == 0
        consumer = Consumer(settings | {"group.id": "slow", "enable.auto.commit": False})
        consumer.assign([TopicPartition("orders", 0, 0)])
        await_equal("Prometheus is ready", server.is_ready, True)

        def states_after_reading() -> list[str]:
            consumer.commit(consumer.consume(5, TIMEOUT_S)[-1], asynchronous=False)
            return server.labels('ALERTS{alertname="ThalwegGroupLagging"}', "alertstate")

        def has_fired() -> bool:
            states = states_after_reading()
            assert states, "the alert was reset"
            assert server.labels("thalweg_group_lag_seconds", "group"), "the series has a gap"
            return states == ["firing"]

        await_equal("GroupLagging", states_after_reading, ["pending"])
        for _ in range(150):
            producer.produce("orders", bytes(RECORD_BYTES), partition=1)
        await_equal("GroupLagging fires for a slow consumer", has_fired, True)
        producer.purge()
        consumer.close()


def check_lag_near_disk_retention(nodes: Nodes, prometheus: Prometheus) -> None:
    """With a mark that the disks are above, the age that fits is the minimum of ten minutes. That
    is the lag of the stopped consumer."""
    assert "GroupNearDiskRetention" not in prometheus.firing()

    nodes.run(f"config set --all-brokers {DISK_MARK}=1")

    assert "billing" in prometheus.await_alerts("GroupNearDiskRetention")["GroupNearDiskRetention"]
    prometheus.await_alerts("DiskRetentionHeld")
    nodes.run(f"config unset --all-brokers {DISK_MARK}")
    prometheus.await_values("thalweg_retention_disk_age_seconds")


def check_stalled_consumer(nodes: Nodes, prometheus: Prometheus) -> None:
    consumer = Consumer(nodes.client_settings()
                        | {"group.id": "billing", "enable.auto.commit": False})
    consumer.subscribe(["orders"])
    assert consumer.poll(TIMEOUT_S).error() is None

    assert "billing" in prometheus.await_alerts("GroupStalled")["GroupStalled"]
    consumer.close()


def check_format(nodes: Nodes) -> None:
    for address in nodes.metrics.values():
        with http.open(f"http://{address}/metrics", timeout=TIMEOUT_S) as response:
            subprocess.run(["promtool", "check", "metrics"], input=response.read(), check=True)


def check_queries(nodes: Nodes, prometheus: Prometheus) -> None:
    """Checks that no query is empty, as it would be with a wrong name or label."""
    dashboard = load(nodes.thalweg)
    queries = [it["expr"] for panel in dashboard["panels"] for it in panel.get("targets", [])]
    queries += re.findall(r"```text\n([^`]*\(thalweg_[^`]*)```", MANUAL.read_text())
    for variable in dashboard["templating"]["list"][1:]:
        series, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
        assert prometheus.labels(series, label), variable
    for group in prometheus.get("rules")["groups"]:
        assert all(it["health"] != "err" for it in group["rules"]), group
        # Without its limit, a rule selects every series that it watches. A group has a series only
        # for its current status.
        queries += [re.sub(r" [<>=!]=? [\d.]+$", "", it["query"]).replace('="stalled"', '!=""')
                    for it in group["rules"]]
    await_equal("empty queries", lambda: [it for it in queries if not prometheus.values(it)], [])


def check_healthy_dashboard(nodes: Nodes, prometheus: Prometheus) -> None:
    panels = first_queries(nodes.thalweg)
    of_last = first_queries(nodes.thalweg, node=nodes.metrics[LAST])

    for title in *HEALTH, "Largest lag":
        await_equal(title, partial(prometheus.values, panels[title]), [0])
    for title in "Connections", "Follower lag":
        for queries, names in (panels, nodes.metrics.values()), (of_last, [nodes.metrics[LAST]]):
            shown = partial(prometheus.labels, queries[title], "instance")
            await_equal(title, shown, sorted(names))
    prometheus.await_values('group(thalweg_topic_stored_bytes{topic="__consumer_offsets"})', 1)
    topics = prometheus.labels(panels["Stored bytes"], "topic")
    assert "orders" in topics and "__consumer_offsets" not in topics, topics


def check_security_alerts(nodes: Nodes, prometheus: Prometheus) -> None:
    nodes.keys.issue("n1", "broker", days_left=13)
    Path(nodes.keys.certificate("n2")).write_text("not a certificate")
    host, port = nodes.tls[3].split(":")
    trusts_no_ca = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for _ in range(15):
        with (socket.create_connection((host, port), TIMEOUT_S) as client,
              contextlib.suppress(ssl.SSLCertVerificationError)):
            trusts_no_ca.wrap_socket(client, server_hostname=host)

    firing = prometheus.await_alerts("CertificateExpiring", "CertificateReloadFailed",
                                     "LoginsFailing")

    assert nodes.metrics[1] in firing["CertificateExpiring"], firing
    assert nodes.metrics[2] in firing["CertificateReloadFailed"], firing


def check_open_transaction(nodes: Nodes, prometheus: Prometheus) -> None:
    producer = Producer(nodes.client_settings()
                        | {"transactional.id": "open", "transaction.timeout.ms": 600_000})
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    producer.produce("orders", b"uncommitted", partition=0)
    producer.flush(TIMEOUT_S)

    prometheus.await_alerts("TransactionOpen")


def check_starved_node(nodes: Nodes, prometheus: Prometheus) -> None:
    """Lets a busy node run only for moments, as a small CPU quota would."""
    node = nodes.replicas("local")[0][0]
    process, has_fired = nodes.processes[node], threading.Event()
    # The node has to decompress each batch, which keeps it busy for many turns.
    producer = Producer(nodes.client_settings()
                        | {"compression.type": "gzip", "message.max.bytes": 64 << 20})

    def starve() -> None:
        while not has_fired.is_set():
            if len(producer) < 4:
                producer.produce("local", bytes(16 << 20), partition=0)
            process.send_signal(signal.SIGSTOP)
            time.sleep(STOP_S)
            process.send_signal(signal.SIGCONT)
            producer.poll(0)
            time.sleep(STOP_S / 50)

    thread = threading.Thread(target=starve)
    thread.start()
    try:
        prometheus.await_alert_on("EventLoopSlow", nodes.metrics[node])
    finally:
        has_fired.set()
        thread.join()
    assert producer.flush(TIMEOUT_S) == 0


def check_slow_follower(nodes: Nodes, prometheus: Prometheus) -> None:
    leader, follower, _ = nodes.replicas("strict")[0]
    producer = Producer(nodes.client_settings())

    def fires_after_pause() -> bool:
        nodes.processes[follower].send_signal(signal.SIGSTOP)
        producer.produce("strict", b"waits for the follower", partition=0)
        producer.flush(PAUSE_S)
        nodes.processes[follower].send_signal(signal.SIGCONT)
        assert producer.flush(TIMEOUT_S) == 0
        return prometheus.fires_on("ProduceSlow", nodes.metrics[leader])

    # One pause is not enough if it is the first request of a series, which then has no rate.
    await_equal("ProduceSlow", fires_after_pause, True)
    panels = first_queries(nodes.thalweg)
    ordered = " < ".join(panels[f"Produce {it}"] for it in ("p50", "p99"))
    assert prometheus.values(f"{ordered} and {panels['Produce p99.9']} > 0.5")


def check_full_disk(nodes: Nodes, prometheus: Prometheus, disk: Path | None,
                    partition: int) -> None:
    """Shrinks the last node's disk until most of the reserve is all that is free, which is still
    far more than 10 %. Then writes to that node's `partition` of the topic `local`."""
    if disk is None:
        print("SKIPPED ThalwegDiskSpaceLow, ThalwegDiskFull: only root can mount a file system",
              flush=True)
        return
    instance = nodes.metrics[LAST]
    [reserve] = prometheus.values(f'thalweg_disk_reserve_bytes{{instance="{instance}"}}')
    space = os.statvfs(disk)
    used, free = (space.f_blocks - space.f_bfree) * space.f_frsize, int(reserve) * 3 // 4
    assert free > used / 4 and not prometheus.fires_on("DiskSpaceLow", instance), (free, used)

    subprocess.run(["mount", "-o", f"remount,size={used + free}", disk], check=True)

    prometheus.await_alert_on("DiskSpaceLow", instance)
    assert not prometheus.fires_on("DiskFull", instance), "the warning must come first"
    producer = Producer(nodes.client_settings())
    for _ in range(used // RECORD_BYTES):
        producer.produce("local", bytes(RECORD_BYTES), partition=partition)
    prometheus.await_alert_on("DiskFull", instance)
    producer.purge()


def write(nodes: Nodes, topic: str, partition: int, values: list[bytes]) -> None:
    errors = []
    producer = Producer(nodes.client_settings())
    for value in values:
        producer.produce(topic, value, partition=partition,
                         on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(TIMEOUT_S) == 0 and not any(errors), errors


def locate(nodes: Nodes, node: int, value: bytes) -> tuple[Path, int]:
    """Returns the file and the position at which a node has stored the record `value`."""
    for path in filter(Path.is_file, Path(nodes.data(node)).rglob("*")):
        with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
            # The test has written little, so the rest of a segment is empty.
            if (position := file.read(SEARCHED_BYTES).find(value)) >= 0:
                return path, position
    raise AssertionError(f"node {node} has not stored {value}")


def damage(nodes: Nodes, node: int, value: bytes) -> None:
    """Overwrites the record `value` on a node's disk, where the scrub will find it."""
    path, position = locate(nodes, node, value)
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), value.upper(), position)
        os.fsync(file.fileno())


def damage_only_copy(nodes: Nodes) -> None:
    write(nodes, "local", nodes.replicas("local").index([LAST]), [b"the only copy"])
    nodes.run("config set --all-brokers log.scrub.interval.ms=1000")
    damage(nodes, LAST, b"the only copy")


def fail_journal(nodes: Nodes, node: int, partitions: list[int]) -> Producer:
    """Makes the writes of a node's shard 1 fail, with a limit on the size of files. Shard 0 stays
    below it, since the node stops if that journal fails."""
    for partition in partitions:
        value = f"finds the shard of partition {partition}".encode()
        write(nodes, "local", partition, [value])
        if "shard-1" in locate(nodes, node, value)[0].parts:
            break
    else:
        raise AssertionError(f"none of the partitions {partitions} is on shard 1")
    write(nodes, "local", partition, [bytes(SEARCHED_BYTES // 16)] * 16)
    resource.prlimit(nodes.processes[node].pid, resource.RLIMIT_FSIZE, (SEARCHED_BYTES,) * 2)
    producer = Producer(nodes.client_settings())
    producer.produce("local", b"beyond the limit", partition=partition)
    return producer


def check_killed_node(nodes: Nodes, prometheus: Prometheus) -> None:
    nodes.run("group reset-offsets audit --topic unreplicated --to-earliest --execute")
    await_equal("lag", lambda: listed_lags(nodes).get("audit"), 0)
    leaders = [it[0] for it in nodes.replicas("unreplicated")]

    nodes.end([FIRST], signal.SIGKILL)

    firing = prometheus.await_alerts("NodeDown", "PartitionsOffline", "PartitionsUnderMinIsr",
                                     "PartitionsUnderReplicated", "LeadersFlapping")
    assert nodes.metrics[FIRST] in firing["NodeDown"], firing
    panels = first_queries(nodes.thalweg)
    for title in HEALTH[:-1]:
        await_equal(title, partial(prometheus.values, f"({panels[title]}) > bool 0"), [1])
    assert not prometheus.values(panels[HEALTH[-1]]), "the killed node's disk is unknown"
    await_equal("end offsets", lambda: end_offsets(nodes, "unreplicated"),
                [None if it == FIRST else 0 for it in leaders])
    await_equal("lag", lambda: listed_lags(nodes).get("audit", "unlisted"), None)


def check_failing_nodes_and_disks(nodes: Nodes, prometheus: Prometheus, disk: Path | None) -> None:
    """Stages the faults that last. They overlap, because each takes seconds to show."""
    partition = [set(it) for it in nodes.replicas("paired")].index({FIRST, SECOND})
    write(nodes, "paired", partition, [b"one of two copies"])
    of_second = [index for index, it in enumerate(nodes.replicas("local")) if it == [SECOND]]
    of_last = nodes.replicas("local").index([LAST])
    damage_only_copy(nodes)
    check_killed_node(nodes, prometheus)

    damage(nodes, SECOND, b"one of two copies")
    prometheus.await_alert_on("RepairWaiting", nodes.metrics[SECOND])
    for name in "DamagedReads", "RecordsLost":
        prometheus.await_alert_on(name, nodes.metrics[LAST])

    producer = fail_journal(nodes, SECOND, of_second)
    prometheus.await_alert_on("JournalFailed", nodes.metrics[SECOND])
    producer.purge()

    check_full_disk(nodes, prometheus, disk, of_last)
    nodes.end([SECOND], signal.SIGKILL)
    prometheus.await_alerts("QuorumLost", "NoActiveController")


def main(thalweg: str, folder: str) -> None:
    # The nodes inherit the mask, so that a write beyond RLIMIT_FSIZE fails instead of ending them.
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGXFSZ})
    check_slow_consumer(thalweg, Path(folder, "slow"))
    with (small_disk(folder) as disk, Nodes(thalweg, folder) as nodes,
          start_prometheus(Path(folder), nodes.prometheus, list(nodes.metrics.values()),
                           undelayed_rules(nodes)) as prometheus):
        nodes.await_healthy()
        nodes.run(f"topic create orders --partitions {PARTITIONS}")
        nodes.run(f"topic create strict --partitions {PARTITIONS} --config min.insync.replicas=3")
        nodes.run(f"topic create unreplicated --partitions {PARTITIONS} --replication-factor 1")
        nodes.run(f"topic create local --partitions {PARTITIONS} --replication-factor 1")
        nodes.run(f"topic create paired --partitions {PARTITIONS} --replication-factor 2")
        nodes.run(f"config set --all-brokers {DISK_MARK}=99")
        first_s = produce(nodes)
        consume(nodes, [RECORDS] * PARTITIONS)
        await_equal("Prometheus is ready", prometheus.is_ready, True)

        prometheus.await_values("sum(up)", 3)
        prometheus.await_values('sum(thalweg_topic_in_records_total{topic="orders"})',
                                PARTITIONS * RECORDS)
        await_equal("end offsets", lambda: end_offsets(nodes, "orders"), [RECORDS] * PARTITIONS)
        check_stored_bytes(nodes, prometheus)
        prometheus.await_values("thalweg_group_lag_seconds", 0)
        check_queries(nodes, prometheus)
        check_healthy_dashboard(nodes, prometheus)
        check_format(nodes)
        prometheus.await_silence()

        check_stopped_consumer(nodes, prometheus, first_s)
        check_lag_near_disk_retention(nodes, prometheus)
        check_open_transaction(nodes, prometheus)
        check_security_alerts(nodes, prometheus)
        if os.environ.get("THALWEG_LONG"):
            check_stalled_consumer(nodes, prometheus)
        check_slow_follower(nodes, prometheus)
        check_starved_node(nodes, prometheus)
        check_failing_nodes_and_disks(nodes, prometheus, disk)


if __name__ == "__main__":
    main(*sys.argv[1:])
