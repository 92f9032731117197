"""The real clients of a comparison drain their warm-up and verify their records, and
`cross-check --pipeline` prints a row for each client on each broker.

    cross_check.py THALWEG LOADGEN FIXED_RATE FOLDER

FIXED_RATE is a build of tests/clients/go/fixed_rate.
"""

import json
import re
import runpy
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from slow_broker import RUN_TIMEOUT_S, SLOW, Delay, relayed_node

LOADGEN_SOURCE = Path(__file__).resolve().parents[2] / "loadgen"
RATE = 400
TINY = ["--rate", str(RATE), "--partitions", "4", "--warm-up", "1", "--kafka-warm-up", "0"]


def report_of(command):
    done = subprocess.run(command, text=True, capture_output=True, check=False,
                          timeout=RUN_TIMEOUT_S)
    assert done.stdout, done.stderr
    [report] = json.loads(done.stdout)["reports"]
    assert (done.returncode == 0) == report["ledger"]["holds"], done.stderr
    return report


def check_drain(relay, command):
    """An acknowledgement in the first 0.7 s of the measurement could only be the warm-up's."""
    relay.delay = Delay(0.7, is_serial=False)

    report = report_of(command)

    assert report["ledger"]["holds"] and report["ledger"]["read_back"] > 0, report["ledger"]
    assert report["rate_kept"] < 0.6, report["rate_kept"]
    row = runpy.run_path(str(LOADGEN_SOURCE / "cross_check_pipeline.py"))["row"]("client", report)
    assert re.fullmatch(r"relayed +client +overloaded, kept \d+ %", row), row


def check_foreign_record(node, relay, command):
    relay.delay = SLOW

    def topics():
        return re.findall(r"loadgen-pipeline\S+", node.run("topic", "list"))

    with ThreadPoolExecutor() as pool:
        running = pool.submit(report_of, [*command, "--replicas", "1"])
        node.until("the run has its topic", topics)
        node.run("produce", *topics(), stdin="x" * 100 + "\n")
        ledger = running.result()["ledger"]

    assert not ledger["holds"] and ledger["corrupt"] == 1 and ledger["lost"] == 0, ledger


def check_table(thalweg, loadgen, fixed_rate, folder):
    command = [LOADGEN_SOURCE / "cross-check", "--pipeline", loadgen, folder, *TINY,
               "--seconds", "2", "--franz-go", fixed_rate, "--thalweg-bin", thalweg,
               "--cache-bytes", "64MiB", "--thalweg-warm-up", "0"]

    table = subprocess.check_output(command, text=True, timeout=2 * RUN_TIMEOUT_S)

    print(table)
    figures = r"[\d.]+ %( +[\d.]+){7}"
    # On a busy machine, the runs with a cold JVM may miss their rate.
    assert re.search(figures, table), "no run kept its rate"
    assert "franz-go on kafka: JIT compiler" in table, "the notes are missing"
    for client in ["loadgen", "franz-go", "apache-java"]:
        for broker in ["thalweg", "kafka"]:
            row = rf"^{broker} +{client} +({figures}|overloaded, kept \d+ %)$"
            assert re.search(row, table, re.MULTILINE), f"{client} on {broker}"


def main(thalweg, loadgen, fixed_rate, folder):
    with relayed_node(thalweg, folder) as (node, relay, address):
        for client in [["pipeline", "--client-program", fixed_rate], ["pipeline-java"]]:
            command = [loadgen, "versus", "--preset", *client, *TINY, "--seconds", "1",
                       "--without-thalweg", "--against", f"relayed={address}", "--repeats", "1",
                       "--output", "json"]
            check_drain(relay, command)
            check_foreign_record(node, relay, command)
    check_table(thalweg, loadgen, fixed_rate, f"{folder}/table")


main(*sys.argv[1:])
