"""What a benchmarker asks of loadgen, on Thalweg and on Apache Kafka.

    benchmarker.py THALWEG FOLDER LOADGEN JARS [--figures] [--only CHECK...]

By default, this checks what holds on any machine. With --figures, it measures whether the gate, the
parts and the bursts give the right figures, which needs a quiet machine.
"""

import argparse
import json
import signal
import statistics
import subprocess
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import confluent_kafka as rd
from confluent_kafka.admin import AdminClient
from harness import TIMEOUT_S, Cluster, SingleNode, wait_for
from kafka_nodes import Kafka
from relay import Relays

Json = dict[str, Any]
Done = subprocess.CompletedProcess[str]

FAILED, UNLIKE, MISSED, INTERRUPTED = 1, 2, 3, 130
#: A busy machine may miss any rate.
ANY_RATE = "--rate-tolerance 100"
LIMITS = "--max-regression p99=10%,rate=5%"
PIPELINE = "--workload both --groups 1 --keys uniform:1000 --rate 3k --warm-up 0.5"
#: The seconds by which the monotonic clock of each part is ahead.
CLOCK_OFFSETS = [0, 7, 100]


@dataclass
class Broker:
    name: str
    cluster: Cluster
    loadgen: str
    folder: Path

    def __post_init__(self) -> None:
        self.admin = AdminClient({"bootstrap.servers": self.cluster.servers, "log_level": 0})

    def command(self, line: str, *codes: int) -> Done:
        """Runs loadgen in the folder, and expects one of these exit codes, or else 0."""
        done = subprocess.run([self.loadgen, *line.split()], cwd=self.folder, text=True,
                              capture_output=True, check=False, timeout=5 * TIMEOUT_S)
        assert done.returncode in (codes or (0,)), f"{line}: {done.stdout}{done.stderr}"
        return done

    def run(self, line: str, *codes: int, at: str = "", to: str = "run.json") -> list[Json]:
        self.command(f"run --broker {at or self.cluster.servers} --json {to} {line}", *codes)
        return self.reports(to)

    def start(self, line: str, before: str = "") -> subprocess.Popen[str]:
        words = [*before.split(), self.loadgen, "run", "--broker", self.cluster.servers]
        return subprocess.Popen([*words, *line.split()], cwd=self.folder, text=True,
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def reports(self, file: str) -> list[Json]:
        reports: list[Json] = json.loads((self.folder / file).read_text())["reports"]
        return reports

    def topics(self) -> list[str]:
        return [it for it in self.admin.list_topics(timeout=TIMEOUT_S).topics if it[:2] != "__"]

    def groups(self) -> list[str]:
        return [it.group_id for it in self.admin.list_consumer_groups().result().valid]

    def records(self, topic: str, partition: int) -> int:
        """Returns the log end offset, or 0 while the partition has no leader."""
        # librdkafka would remember for a while that the topic does not exist.
        if topic not in self.topics():
            return 0
        asked = {rd.TopicPartition(topic, partition): rd.admin.OffsetSpec.latest()}
        try:
            [answer] = self.admin.list_offsets(asked).values()
            return int(answer.result().offset)
        except rd.KafkaException:
            return 0


def relay_to(address: str, round_trip_ms: int) -> str:
    return str(Relays().add(int(address.rsplit(":", 1)[1]), round_trip_ms))


def ended(process: subprocess.Popen[str], *codes: int) -> str:
    try:
        printed, _ = process.communicate(timeout=TIMEOUT_S)
    finally:
        process.kill()
    assert process.returncode in (codes or (0,)), printed
    return printed


def variants(broker: Broker) -> None:
    line = "--rate 2k --seconds 1 --warm-up 0 --vary linger-ms=0,20 --vary compression=none,lz4"
    done = broker.command(f"run --broker {broker.cluster.servers} {line} --repeats 2 "
                          "--json vary.json --html vary.html")

    reports = broker.reports("vary.json")
    labels = [f"linger-ms={ms} compression={it}" for ms in (0, 20) for it in ("none", "lz4")]
    assert [it["variant"] for it in reports] == labels * 2, reports
    assert [it["settings"]["linger-ms"] for it in reports[:4]] == [0, 0, 20, 20], reports
    assert reports[3]["traffic"]["compression_ratio"] > 1, reports[3]
    assert "wire bytes per record" in done.stdout and "(best)" in done.stdout, done.stdout
    assert (broker.folder / "vary.html").read_text().count("<svg") == 1


def gate(broker: Broker) -> None:
    load = f"--rate 100 --seconds 1 --warm-up 0 {ANY_RATE}"
    [report] = broker.run(f"{load} --require p50<1us", MISSED, to="old.json")
    broker.run(f"{load} --require rate>0,bytes>=100 --partitions 5", to="other.json")
    larger = json.loads((broker.folder / "old.json").read_text())
    larger["reports"][0]["produced"]["megabytes_per_second"] *= 1.2
    (broker.folder / "larger.json").write_text(json.dumps(larger))

    assert report["nodes"] == 1 and report["settings"]["acks"] == 1, report
    assert broker.name in report["broker_version"], report
    broker.command("compare old.json old.json --max-regression bytes=0%")
    assert "partitions is 6 and 5" in broker.command("compare old.json other.json", UNLIKE).stderr
    broker.command("compare old.json larger.json --max-regression bytes=10%", MISSED)


def traffic(broker: Broker) -> None:
    (broker.folder / "lines").write_text("".join(f'{{"n": {n}}}\r\n' for n in range(500)))
    load = f"{PIPELINE} --seconds 2 {ANY_RATE}".replace("uniform:1000", "zipf:1000:1.5")

    [bursts] = broker.run(f"{load} --burst-every 500ms --payload-file lines --compression zstd")
    [copied] = broker.run(f"{load} --transaction-every 100ms --abort-every 3")
    for protocol in ["consumer", "share"]:
        [report] = broker.run(f"{load} --consumers 2 --group-protocol {protocol}")
        [group] = report["groups"]
        assert group["holds"] and group["read"] >= report["ledger"]["acknowledged"] > 0, report

    assert bursts["traffic"]["drains_us"], bursts["traffic"]
    assert bursts["produced"]["silence_ms_max"] is None, "the pauses between bursts are no stall"
    assert bursts["timeline"]["p99_us"][-1][0] > 1.5, bursts["timeline"]
    assert bursts["traffic"]["hottest_partition_share"] > 0.35, bursts["traffic"]
    assert bursts["timeline"]["consumed_p99_us"] and bursts["timeline"]["p99_us"], bursts
    transactions = copied["traffic"]["transactions"]
    assert transactions["committed"] > transactions["aborted"] > 0, transactions
    wait_for("no group is left", lambda: not broker.groups())


def interruption(broker: Broker) -> None:
    load = f"{PIPELINE} --seconds 5m --topic stopped --json stopped.json".replace("0.5", "0")
    process = broker.start(load)
    try:
        wait_for("records arrive", lambda: broker.records("stopped", 0) > 1_000)
    finally:
        process.send_signal(signal.SIGINT)

    assert "interrupted after" in ended(process, INTERRUPTED)
    [report] = broker.reports("stopped.json")
    assert report["is_interrupted"] and report["ledger"]["acknowledged"] > 1_000, report
    wait_for("nothing is left", lambda: "stopped" not in broker.topics() and not broker.groups())


def shared_topic(broker: Broker) -> None:
    kept = f"--topic shared --keep-topic --seconds 2 {ANY_RATE}"
    broker.run(f"--rate 1k {kept} --durability flushed")

    for process in [broker.start(f"{PIPELINE} {kept}") for _ in range(2)]:
        assert "ledger         holds" in ended(process)
    at = f"run --broker {broker.cluster.servers} --rate 1k {kept}"
    assert "flush.messages" in broker.command(f"{at} --durability relaxed", FAILED).stderr


def run_parts(broker: Broker, line: str, meanwhile: Callable[[], object] | None = None) -> None:
    """Runs three parts whose clocks are seconds apart, which write 1.json to 3.json."""
    start = int(time.time()) + 4
    processes = [broker.start(f"{line} --part {part}/3 --start-at {start} --json {part}.json",
                              f"unshare -rT --monotonic {offset} --boottime {offset}")
                 for part, offset in enumerate(CLOCK_OFFSETS, 1)]
    try:
        if meanwhile:
            meanwhile()
    finally:
        for process in processes:
            ended(process, 0, *[FAILED] * bool(meanwhile))


def parts(broker: Broker) -> None:
    run_parts(broker, f"{PIPELINE} --seconds 3 {ANY_RATE}")
    broker.command("merge 3.json 1.json 2.json --json all.json --html all.html")

    [merged] = broker.reports("all.json")
    ledgers = [broker.reports(f"{part}.json")[0]["ledger"] for part in (1, 2, 3)]
    assert merged["ledger"]["acknowledged"] == sum(it["acknowledged"] for it in ledgers), merged
    assert abs(merged["rate_wanted"] - 3_000) <= 2 and not merged["merged"]["is_by_clocks"], merged
    assert merged["consumed"]["latency_us"]["p50"] < 5e6, "a latency used two clocks"
    assert "part 2/3 is missing" in broker.command("merge 1.json 3.json", UNLIKE).stderr


def indexed_job(broker: Broker) -> None:
    """Runs the command of the manual's Job as its pods would, at a lower rate."""
    page = Path(__file__).parents[2].joinpath("loadgen/README.md").read_text()
    line = " ".join(page.split("args:\n")[1].split("```")[0].split()[1:])
    for theirs, ours in [("loadgen run", f"{broker.loadgen} run --seconds 2 {ANY_RATE}"),
                         ("thalweg:9092", broker.cluster.servers), ("600k", "600"),
                         ("12:00:00Z", time.strftime("%TZ", time.gmtime(time.time() + 6))),
                         ("2>/dev/termination-log", ">pod-$JOB_COMPLETION_INDEX.json")]:
        assert theirs in line, line
        line = line.replace(theirs, ours)

    for pod in [subprocess.Popen(["sh", "-c", f"JOB_COMPLETION_INDEX={index}; {line}"], text=True,
                                 cwd=broker.folder, stdout=subprocess.PIPE,
                                 stderr=subprocess.STDOUT) for index in range(3)]:
        ended(pod)
    broker.command("merge pod-0.json pod-1.json pod-2.json")


def lost_part(broker: Broker) -> None:
    lost: list[int] = []

    def lose() -> None:
        wait_for("the second part writes", lambda: broker.records("lossy", 1) > 10)
        so_far = rd.TopicPartition("lossy", 1, rd.OFFSET_END)
        [deleted] = broker.admin.delete_records([so_far]).values()
        lost.append(deleted.result().low_watermark)

    run_parts(broker, f"--topic lossy --keys uniform:1000 --rate 3k --seconds 8 {ANY_RATE}", lose)

    refusal = broker.command("merge 1.json 2.json 3.json", FAILED).stderr
    assert "2.json" in refusal and f"lost {lost[0]}," in refusal, refusal


def gate_figures(broker: Broker) -> None:
    load = "--rate 1k --seconds 1 --warm-up 0.2 --linger-ms 1 --repeats 5"
    for name, delay_ms in [("old", 50), ("new", 60)]:
        relay = relay_to(broker.cluster.servers, delay_ms)
        broker.run(f"{load} --in-flight 100", at=relay, to=f"{name}.json")
    print(broker.command(f"compare old.json new.json {LIMITS}", MISSED).stdout)

    def is_alarm(pair: int) -> bool:
        for name in ["old", "new"]:
            broker.run(load, to=f"{name}-{pair}.json")
        done = broker.command(f"compare old-{pair}.json new-{pair}.json {LIMITS}", 0, MISSED)
        return done.returncode == MISSED

    with ThreadPoolExecutor(5) as pool:
        alarms = sum(pool.map(is_alarm, range(20)))
    print(f"{alarms} false alarms in 20 unchanged pairs")
    assert alarms <= 1


def parts_figures(broker: Broker) -> None:
    # A part batches only its own records, so the single process has a producer for each.
    load = f"{PIPELINE} --seconds 5 --linger-ms 20"
    single, merged = [], []
    for _ in range(3):
        single += broker.run(f"{load} --producers 3 --consumers 3")
        run_parts(broker, load)
        broker.command("merge 1.json 2.json 3.json --json all.json")
        merged += broker.reports("all.json")

    for figure in ["records_per_second", "p50", "p99"]:
        one, three = ([(it["consumed"] | it["consumed"]["latency_us"])[figure] for it in runs]
                      for runs in (single, merged))
        print(f"{figure}: one process {min(one):.0f} to {max(one):.0f}, "
              f"three parts {min(three):.0f} to {max(three):.0f}")
        spread = max(max(one) - min(one), max(three) - min(three), 0.05 * min(one))
        assert abs(statistics.median(one) - statistics.median(three)) <= spread


def burst_figures(broker: Broker) -> None:
    """Behind a round trip of 20 ms, a burst waits for its batches one by one."""
    [report] = broker.run("--rate 2k --burst-every 1s --seconds 5 --partitions 1 --in-flight 1 "
                          "--batch-bytes 16k --linger-ms 1 --topic bursts --keep-topic")
    producer = rd.Producer({"bootstrap.servers": broker.cluster.servers, "acks": 1, "linger.ms": 1,
                            "batch.size": 16 << 10, "max.in.flight": 1})
    waits: list[float] = []

    def note(began: float, error: object, _message: object) -> None:
        assert error is None, error
        waits.append(1e6 * (time.monotonic() - began))

    for burst in range(6):
        delivered = partial(note, time.monotonic())
        for _ in range(2_000):
            producer.produce("bursts", bytes(100), on_delivery=delivered)
        assert producer.flush(TIMEOUT_S) == 0
        if burst == 0:
            waits.clear()

    percentiles = statistics.quantiles(waits, n=100)
    for name, theirs in [("p50", percentiles[49]), ("p99", percentiles[98])]:
        ours = report["produced"]["latency_us"][name]
        print(f"a burst's {name}: loadgen {ours / 1e3:.0f} ms, librdkafka {theirs / 1e3:.0f} ms")
        assert abs(ours / theirs - 1) < 0.2


Checks = Sequence[Callable[[Broker], None]]


def try_broker(given: argparse.Namespace, name: str, checks: Checks,
               round_trip_ms: int = 0) -> None:
    """Starts a broker. With a round trip, it advertises a relay, which every client then uses."""
    folder = Path(given.folder, f"{name}-{round_trip_ms}")
    cluster: SingleNode | Kafka
    if name == "Kafka":
        cluster = Kafka(given.thalweg, str(folder), 1, given.jars)
    else:
        folder.mkdir()
        cluster = SingleNode(given.thalweg, str(folder))
    if round_trip_ms:
        relay = relay_to(cluster.servers, round_trip_ms)
        if isinstance(cluster, Kafka):
            cluster.overrides["advertised.listeners"] = f"CLIENTS://{relay}"
        else:
            cluster.options += ["--advertise", relay]
        cluster.servers = relay
    with cluster:
        cluster.await_ready()
        broker = Broker(name, cluster, given.loadgen, folder)
        for check in (it for it in checks if not given.only or it.__name__ in given.only):
            print(f"{name}: {check.__name__}", flush=True)
            check(broker)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("thalweg", "folder", "loadgen", "jars"):
        parser.add_argument(name)
    parser.add_argument("--only", nargs="+", help="the names of some checks")
    parser.add_argument("--figures", action="store_true")
    given = parser.parse_args()
    behaviour = [variants, gate, traffic, interruption, shared_topic, parts, indexed_job, lost_part]
    for name in ["Thalweg", "Kafka"]:
        if given.figures:
            try_broker(given, name, [gate_figures, parts_figures])
            try_broker(given, name, [burst_figures], round_trip_ms=20)
        else:
            try_broker(given, name, behaviour)


main()
