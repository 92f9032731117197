"""Plants six mistakes in each client library, and checks that the findings name these and no more.

usage: slow_clients.py THALWEG FOLDER [LIBRARY COMMAND]...

LIBRARY is a part of the name that the library sends, and COMMAND runs its version of
tests/clients/pipeline.py. Healthy pipelines run throughout: first beside the mistakes, then beside
a replay, and then while a node is killed and returns. A failure saves the clients in FOLDER.
"""

import contextlib
import itertools
import json
import shlex
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from signal import SIGKILL
from statistics import median
from typing import Any

from harness import TIMEOUT_S, Cluster, assert_running, free_ports, running, wait_for
from harness.processes import Process
from slow_pipelines import (
    HEALTHY,
    HISTORY,
    MISTAKES,
    REPLAYS,
    WINDOW_S,
    Measurements,
    Pipeline,
)

NAMED_WITHIN_S = 30
ERROR_MAX = 0.2
#: The broker's window moves in steps of 10 s. By this time, a client's slow start has left it.
SETTLED_S = WINDOW_S + 12
#: A figure is compared this many times, a second apart, and its median error counts.
COMPARISONS = 9
HISTORY_RECORDS = 30_000
KILLED_NODE = 3

Json = dict[str, Any]


class ConsoleCluster(Cluster):
    def __init__(self, thalweg: str, folder: str) -> None:
        super().__init__(thalweg, folder, 3, ["--shards", "1"])
        self.consoles = {node: f"127.0.0.1:{it}" for node, it in zip(self.nodes, free_ports(3))}

    def node_options(self, node: int) -> list[str]:
        return [*super().node_options(node), "--console", self.consoles[node]]

    def query(self, node: int, *words: str) -> Any:
        """Runs a command that reads a node's console."""
        line = [self.thalweg, *words, "--console", f"http://{self.consoles[node]}"]
        return json.loads(subprocess.check_output([*line, "--format", "json"], timeout=TIMEOUT_S))


class Trial:
    def __init__(self, cluster: ConsoleCluster, commands: dict[str, str]) -> None:
        self.cluster = cluster
        self.commands = commands
        self.measured = Measurements()
        self.processes: dict[str, Process] = {}
        self.mistakes = self.in_each_library(MISTAKES)
        #: The latest list's finding for each mistake, and when a list first had it.
        self.findings: dict[Pipeline, Json] = {}
        self.named_at: dict[Pipeline, float] = {}
        self.readers = itertools.cycle(it for it in cluster.nodes if it != KILLED_NODE)

    def in_each_library(self, pipelines: list[Pipeline]) -> list[Pipeline]:
        return [replace(it, library=library) for library in self.commands for it in pipelines]

    def create_topics(self) -> None:
        pipelines = self.in_each_library([*REPLAYS, *HEALTHY, *MISTAKES])
        for topic, partitions in {it.topic: it.partitions for it in pipelines}.items():
            self.cluster.run("topic", "create", topic, "--partitions", partitions)
        lines = "".join(f"{key}:{'x' * 100}\n" for key in range(HISTORY_RECORDS))
        self.cluster.run("produce", HISTORY, "--key-separator", ":", stdin=lines)

    @contextlib.contextmanager
    def run(self, name: str, pipelines: list[Pipeline]) -> Iterator[None]:
        """Runs the pipelines in one process for each library, and waits until records flow."""
        started = time.time()
        with contextlib.ExitStack() as stack:
            for library, command in self.commands.items():
                clients = [each for it in pipelines
                           for each in replace(it, library=library).arguments()]
                log = Path(self.cluster.folder, f"{library}-{name}.out")
                line = [*shlex.split(command), self.cluster.servers, *clients]
                self.processes[str(log)] = stack.enter_context(running(line, log))
                stack.callback(self.processes.pop, str(log))
                self.measured.positions[log] = 0
            try:
                self.await_records(pipelines, started)
                yield
            except AssertionError:
                listed = self.cluster.query(next(self.readers), "client", "list", "--limit", "1000")
                Path(self.cluster.folder, f"{name}.json").write_text(json.dumps(listed))
                raise

    def look(self) -> None:
        """Lists the clients, and fails on a finding that no mistake explains."""
        self.cluster.assert_alive()
        for name, process in self.processes.items():
            assert_running(name, process)
        listed = self.cluster.query(next(self.readers), "client", "list", "--limit", "1")
        self.measured.read()
        self.findings = {}
        for finding in listed["findings"]:
            subject = finding["kind"], finding["client_id"]
            mistake = next((it for it in self.mistakes if (it.name, it.culprit) == subject), None)
            assert mistake, f"a wrong finding: {finding}"
            self.findings[mistake] = finding
            self.named_at.setdefault(mistake, time.time())

    def watch_until(self, what: str, missing: Callable[[], object]) -> None:
        def is_done() -> bool:
            self.look()
            return not missing()

        wait_for(what, is_done, poll_s=1, describe=missing)

    def watch_for(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        self.watch_until(f"{seconds} s pass", lambda: time.monotonic() < end)

    def await_records(self, pipelines: list[Pipeline], start: float) -> None:
        clients = [client for it in self.in_each_library(pipelines)
                   for client in [it.writer, *(it.reader for _ in it.consumers)]]
        self.watch_until("each client has a record",
                         lambda: [it for it in clients if not self.measured.since(it, start)])

    def describe(self, client: str) -> Json:
        [row] = self.cluster.query(next(self.readers), "client", "describe", client)
        return dict(row)


def check_mistakes(trial: Trial) -> list[str]:
    """Returns the findings that are late or inexact. These need not end the trial."""
    trial.watch_until("each mistake is named",
                      lambda: [it.culprit for it in trial.mistakes if it not in trial.named_at])
    settled = max(trial.measured.events[it.culprit][0].at for it in trial.mistakes) + SETTLED_S
    trial.watch_for(settled - time.time())
    pairs: dict[Pipeline, list[tuple[float, float]]] = {it: [] for it in trial.mistakes}

    def compare() -> list[str]:
        for mistake, finding in trial.findings.items():
            shown = finding["figure" if mistake.name == "hot_partition" else "delay_seconds"]
            pairs[mistake].append((shown, trial.measured.figure(mistake, time.time())))
        return [it.culprit for it, found in pairs.items() if len(found) < COMPARISONS]

    trial.watch_until("the findings stay", compare)
    failures = []
    for mistake, found in pairs.items():
        seconds = trial.named_at[mistake] - trial.measured.of_culprit(mistake)[0].at
        error = median(shown / own - 1 for shown, own in found)
        line = (f"{mistake.topic:34} named after {seconds:4.1f} s: {found[-1][0]:7.4f}, "
                f"the client has {found[-1][1]:7.4f}, median error {error:+.0%}")
        print(line, flush=True)
        if seconds > NAMED_WITHIN_S or abs(error) > ERROR_MAX:
            failures.append(line)
    for mistake in trial.mistakes:
        check_description(trial, mistake)
    return failures


def check_description(trial: Trial, mistake: Pipeline) -> None:
    # A machine that stalls can take a rate below its rule's minimum for a moment.
    row = wait_for(f"{mistake.culprit} is described with a finding",
                   lambda: (it := trial.describe(mistake.culprit))["findings"] and it, poll_s=1)
    assert mistake.library in row["software"], row
    assert mistake.topic in row["produces"] + row["consumes"], row
    assert [it["kind"] for it in row["findings"]] == [mistake.name], row
    [finding] = row["findings"]
    match mistake.name:
        case "linger":
            assert finding["setting"] == "linger.ms", row
            assert row["producer"]["records_per_batch"] > 2, row
        case "fetch_min_bytes":
            assert finding["setting"] == "fetch.min.bytes", row
            assert row["consumer"]["min_bytes"] == mistake.consumers[0].min_bytes, row
        case "flush_per_record":
            assert row["producer"]["records_per_batch"] == 1, row
        case "connection_per_record":
            assert row["new_connections_per_second"] >= row["producer"]["records_per_second"] > 0
        case "slow_member":
            partition = trial.measured.of_culprit(mistake)[-1].partition
            group = json.loads(trial.cluster.run("group", "describe", mistake.reader, "--output",
                                                 "json"))
            owners = {it["partition"]: it["member"] for it in group["offsets"]}
            assert (finding["partition"], finding["member_id"]) == (partition, owners[partition])
        case "hot_partition":
            partition, _ = trial.measured.hottest(mistake.writer, 0)
            assert (finding["topic"], finding["partition"]) == (mistake.topic, partition), row


def check_healthy(trial: Trial) -> None:
    """The age of records is unknown unless their timestamps are the times of their sends."""
    for pipeline in trial.in_each_library(HEALTHY):
        writer, reader = trial.describe(pipeline.writer), trial.describe(pipeline.reader)
        assert (writer["producer"]["age_seconds"] is not None) == (pipeline.name == "plain"), writer
        assert reader["consumer"]["readable_seconds"] is not None, reader


def check_replay(trial: Trial) -> None:
    """The replayed records are older than the trial's mistakes, which must not count as a delay."""
    trial.watch_for(WINDOW_S)
    for pipeline in trial.in_each_library(REPLAYS):
        reader = trial.describe(pipeline.reader)
        assert (reader["consumer"]["readable_seconds"] or 0) < WINDOW_S / 4, reader


def check_failover(trial: Trial) -> None:
    trial.cluster.end([KILLED_NODE], SIGKILL)
    # By then, the node's partitions and groups have moved.
    trial.watch_for(WINDOW_S / 2)
    trial.await_records(HEALTHY, time.time())
    trial.cluster.start(KILLED_NODE)
    trial.watch_until("the node is back", lambda: not trial.cluster.is_healthy(KILLED_NODE))
    trial.watch_for(WINDOW_S)
    trial.await_records(HEALTHY, time.time())


def main(thalweg: str, folder: str, *libraries: str) -> None:
    with ConsoleCluster(thalweg, folder) as cluster:
        cluster.await_healthy()
        trial = Trial(cluster, dict(zip(libraries[::2], libraries[1::2], strict=True)))
        trial.create_topics()
        with trial.run("healthy", HEALTHY):
            with trial.run("mistakes", MISTAKES):
                failures = check_mistakes(trial)
                check_healthy(trial)
            with trial.run("replays", REPLAYS):
                check_replay(trial)
                print("no finding for clocks, event times or a replay", flush=True)
                check_failover(trial)
                print("no finding during a failover", flush=True)
    assert not failures, "\n".join(failures)


if __name__ == "__main__":
    main(*sys.argv[1:])
