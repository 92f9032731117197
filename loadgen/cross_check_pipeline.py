"""Runs the preset `pipeline` with loadgen, Apache's Java clients and franz-go, on Thalweg and on
one Kafka process, and prints their figures side by side.

Other options, such as --rate or --thalweg-bin, are passed to `loadgen versus`. Its reports stay in
the scratch directory.
"""

import argparse
import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]

GO_MODULE = Path(__file__).resolve().parent.parent / "tests/clients/go"
#: As in src/report/overload.rs.
RATE_KEPT_MIN = 0.95
LONG_RUN_KEPT_MIN = 0.99
LONG_RUN_SECONDS = 10
#: The later clients find most of Kafka's code compiled, and get this share of the warm-up's limit.
LATER_WARM_UP_SHARE = 0.35
HEADER = """\
                         rate  acknowledged, ms    end to end, ms     sent  records   broker
broker   client          kept      p50      p99      p50      p99 late, ms /request    cores"""
LEGEND = """\
Latencies count from a record's due time. They include "sent late", the median delay of the client's
own schedule. Thalweg acknowledges after the flush, and Kafka before it."""


def parse_arguments() -> tuple[argparse.Namespace, list[str]]:
    parser = argparse.ArgumentParser(
        prog="cross-check --pipeline", description=__doc__, allow_abbrev=False)
    parser.add_argument("loadgen", type=os.path.abspath)
    parser.add_argument("scratch", type=Path, help="a directory on the disk to measure")
    parser.add_argument("--seconds", default="15", help="the length of each run (%(default)s)")
    parser.add_argument("--repeats", default="1", help="the rounds of each client (%(default)s)")
    parser.add_argument("--kafka-warm-up", type=float, default=130, metavar="SECONDS",
                        help="the limit of Kafka's warm-up for the first client (%(default)s)")
    parser.add_argument("--franz-go", metavar="PATH",
                        help="a build of tests/clients/go/fixed_rate; by default Go builds it")
    return parser.parse_known_args()


def build_franz_go(scratch: Path) -> str:
    program = str(scratch.resolve() / "fixed_rate")
    subprocess.run(["go", "build", "-o", program, "./fixed_rate"], cwd=GO_MODULE, check=True)
    return program


@contextlib.contextmanager
def kafka(loadgen: str, data: str) -> Iterator[str]:
    """Starts Kafka as a comparison does, and yields its value for --against."""
    command = [loadgen, "kafka", "start", "--data-dir", data, "--heap", "2g",
               "--set", "log.segment.delete.delay.ms=1000",
               "--set", "log.retention.check.interval.ms=1000"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True) as starter:
        try:
            for line in starter.stdout or []:
                if line.startswith("ready "):
                    break
                sys.stderr.write(line)
            else:
                sys.exit("cross-check: Kafka did not start")
        except BaseException:
            starter.kill()
            raise
        _, address, _, pid = line.split()
        try:
            yield f"kafka={address},pid={pid},data={data}"
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)
            starter.communicate()


def row(client: str, report: Json) -> str:
    """Formats a verified run. The latency of an overloaded run is that of a growing queue."""
    produced = report["produced"]
    text = f"{report['broker_name']:<9}{client:<11}"
    kept = report["rate_kept"]
    least = RATE_KEPT_MIN if report["seconds"] < LONG_RUN_SECONDS else LONG_RUN_KEPT_MIN
    if kept < least:
        return f"{text}  overloaded, kept {100 * min(kept, least - 0.01):.0f} %"
    text += f"{100 * kept:7.1f} %"
    for side in [produced, report["consumed"]]:
        for percentile in ["p50", "p99"]:
            text += f"{side['latency_us'][percentile] / 1000:9.2f}"
    slip = produced["slip_us"]
    text += cell(slip["p50"] / 1000 if slip else None)
    text += f"{produced['records'] / produced['requests']:9.1f}"
    return text + cell(report["broker"]["cpu_cores"])


def cell(value: float | None) -> str:
    return f"{'-':>9}" if value is None else f"{value:9.2f}"


def notes(client: str, text: str) -> Iterator[str]:
    """Yields what the text of `loadgen versus` says about the conditions of each run."""
    broker = ""
    for line in text.splitlines():
        words = line.split()
        if line.startswith("pipeline") and words[1:2] == ["on"]:
            broker = words[2]
        elif line.startswith(("  WARNING  ", "  warm-up  ", "  JIT compiler  ")):
            yield f"{client} on {broker} {' '.join(words)}"


def print_results(scratch: Path, clients: list[str]) -> None:
    documents = {it: json.loads((scratch / f"{it}.json").read_text()) for it in clients}
    first = documents[clients[0]]
    machine = first["machine"]
    print(f"pipeline by three clients at {first['reports'][0]['rate_wanted']:,.0f} records/s, "
          f"{first['settings']['seconds']:g} s each; every record was verified")
    print(f"{machine['cores']} x {machine['cpu']}, shared by broker and client; {first['date']}")
    print(f"\n{HEADER}")
    for broker in ["thalweg", "kafka"]:
        for client, document in documents.items():
            for report in document["reports"]:
                if report["broker_name"] == broker:
                    print(row(client, report))
    print(f"\n{LEGEND}")
    for client in clients:
        for note in notes(client, (scratch / f"{client}.txt").read_text()):
            print(note)


def main() -> None:
    arguments, options = parse_arguments()
    scratch: Path = arguments.scratch
    scratch.mkdir(parents=True, exist_ok=True)
    franz_go = arguments.franz_go or build_franz_go(scratch)
    # loadgen is first, because it leaves the most CPU time to Kafka's compiler.
    clients = {
        "loadgen": ["--preset", "pipeline"],
        "franz-go": ["--preset", "pipeline", "--client-program", franz_go],
        "apache-java": ["--preset", "pipeline-java"],
    }
    warm_up = arguments.kafka_warm_up
    with (tempfile.TemporaryDirectory(dir=scratch) as data,
          kafka(arguments.loadgen, f"{data}/kafka") as against):
        for client, flags in clients.items():
            print(f"pipeline with {client}", file=sys.stderr)
            command = [arguments.loadgen, "versus", *flags, "--against", against,
                       "--data-dir", data, "--new-directories", "--no-limits",
                       "--seconds", arguments.seconds, "--repeats", arguments.repeats,
                       "--kafka-warm-up", f"{warm_up:g}", "--json", f"{scratch}/{client}.json"]
            with open(scratch / f"{client}.txt", "w", encoding="utf-8") as text:
                if subprocess.run([*command, *options], stdout=text, check=False).returncode != 0:
                    sys.exit(f"cross-check: the runs with {client} failed; see {text.name}")
            warm_up = LATER_WARM_UP_SHARE * arguments.kafka_warm_up
    print_results(scratch, list(clients))


if __name__ == "__main__":
    # SIGTERM must not leave Kafka behind.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    try:
        main()
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"cross-check: {error}")
