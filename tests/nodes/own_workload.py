"""A user's workload file in loadgen's run, search, versus, sweep and scale, with HTML reports.

    own_workload.py THALWEG LOADGEN FOLDER

A busy machine may miss any rate, so the checks compare each report with the runs in its JSON.
"""

import json
import shlex
import subprocess
import sys
from html.parser import HTMLParser
from pathlib import Path

from harness import TIMEOUT_S, SingleNode

WORKLOAD_NAME = "my <u>orders & größe"
BROKER_NAME = "<u>R&D's</u>"
WORKLOAD = """
acks = -1
partitions = 2
keys = "uniform:100"
durability = "relaxed"
rate = 200
warm-up = 0
seconds = 0.7
"""
RATE_KEPT_MIN = 0.95
MISSED_RATE = 3
#: The error of a run throughout which the machine stalled.
STALLED = "no record came through"
ATTEMPTS = 3


class Page(HTMLParser):
    """The text of a report, which must load nothing and have no element from a name."""

    def __init__(self, path):
        super().__init__()
        self.text = ""
        self.charts = 0
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag, attrs):
        assert tag not in ("u", "script", "link"), tag
        assert not any(name.endswith(("src", "href")) for name, _ in attrs), attrs
        self.charts += tag == "svg"

    def handle_data(self, data):
        self.text += data


class Run:
    """Runs loadgen with the workload file, and checks what all commands have in common."""

    def __init__(self, loadgen, file, *words, exit_codes=(0,)):
        html = file.with_name("report.html")
        words = [*words, "--file", str(file), "--replicas", "1", "--output", "json",
                 "--html", str(html)]
        for _ in range(ATTEMPTS):
            self.done = subprocess.run([loadgen, *words], capture_output=True, encoding="utf-8",
                                       check=False, timeout=TIMEOUT_S)
            if STALLED not in self.done.stderr:
                break
        assert self.done.returncode in exit_codes, self.done
        self.json = json.loads(self.done.stdout)
        self.reports = self.json["reports"]
        page = Page(html)
        self.text = page.text

        [command] = [it for it in self.text.splitlines() if it.startswith(f"loadgen {words[0]}")]
        assert shlex.split(command)[1:] == words, command
        assert "uniform:100" in self.text and self.json["machine"]["cpu"] in self.text, self.text
        for report in self.reports:
            assert report["ledger"]["holds"], report
            assert report["guarantees"]["acks"] == -1, report["guarantees"]
            assert report["guarantees"]["durability"] == "unflushed", report["guarantees"]
        self.kept_all = all(it["rate_kept"] >= RATE_KEPT_MIN for it in self.reports)
        assert self.kept_all != ("overloaded, kept" in self.text), self.text
        assert page.charts > 0 or not self.kept_all

    def column(self, key):
        return [it[key] for it in self.reports]


def check_configs(run, node):
    run("run", "--broker", node.servers, "--topic", "kept", "--keep-topic",
        "--configs", "retention.bytes=1GiB,cleanup.policy=compact,delete",
        "--config", "min.compaction.lag.ms=1h", exit_codes=(0, MISSED_RATE))

    configs = node.run("config", "describe", "--topic", "kept", "--output", "json")
    assert all(it in configs for it in ["1073741824", "compact,delete", "3600000"]), configs


def check_search(run, node):
    words = ["run", "--broker", node.servers, "--broker-name", BROKER_NAME]
    easy = run(*words, "--max-p99", "60s", "--max-rate", "400", exit_codes=(0, MISSED_RATE))
    impossible = run(*words, "--max-p99", "1us", "--max-rate", "100", exit_codes=(MISSED_RATE,))

    search = easy.json["search"]
    assert easy.done.stderr.count("  step ") == len(easy.reports), easy.done.stderr
    for step, report in zip(search["steps"], easy.reports, strict=True):
        assert step["rate"] == report["rate_wanted"], step
        assert (step["verdict"] == "passed") == (report["rate_kept"] >= RATE_KEPT_MIN), step
    assert (search["rate"] is None) == (easy.done.returncode == MISSED_RATE), search
    if easy.kept_all:
        assert easy.column("rate_wanted") == [200, 400, 400], search
        assert search["rate"] == 400 and "at least 400 records/s" in easy.text, search
    assert impossible.json["search"]["rate"] is None
    assert "No rate" in impossible.text and "No rate" in impossible.done.stderr


def check_comparisons(run, node):
    both = ["--self", node.servers, "--against", f"mine={node.servers}", "--kafka-warm-up", "0"]
    versus = run("versus", *both, "--repeats", "1")
    scale = run("scale", *both, "--steps", "3")

    assert versus.column("name") == [WORKLOAD_NAME] * 2, versus.reports
    assert f"{WORKLOAD_NAME}”: thalweg versus mine" in versus.text, versus.text
    assert scale.column("name") == ["partitions-3"] * 2, scale.reports
    assert "Throughput by partitions" in scale.text, scale.text


def check_sweep(run, node):
    sweep = run("sweep", "--broker", node.servers, "--broker-name", BROKER_NAME,
                "--rates", "300,600", "--repeats", "1", "--kafka-warm-up", "0")

    rates = [300, 600] if sweep.reports[0]["rate_kept"] >= RATE_KEPT_MIN else [300]
    assert sweep.column("rate_wanted") == rates, sweep.reports
    assert f"Latency by rate: {BROKER_NAME}" in sweep.text, sweep.text


def main(thalweg, loadgen, folder):
    file = Path(folder, f"{WORKLOAD_NAME}.toml")
    file.write_text(WORKLOAD, encoding="utf-8")

    def run(*words, **options):
        return Run(loadgen, file, *words, **options)

    with SingleNode(thalweg, folder) as node:
        node.await_ready()
        for check in [check_configs, check_search, check_comparisons, check_sweep]:
            check(run, node)
        topics = node.run("topic", "list")
        assert "loadgen-" not in topics, topics


main(*sys.argv[1:])
