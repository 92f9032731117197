#!/usr/bin/env python3
"""Attributes the slowest 1 % of the records of the preset `pipeline` to their causes.

The broker gets one CPU, and loadgen another. After a warm-up, `perf` traces both, which needs root
and ext4 or XFS. Each moment of the trace gets the most specific cause that was present in it, and a
record gets the cause that fills most of the time from its due time to its consumer. Tracing costs
the broker about a tenth of its CPU, so take latencies from `loadgen versus` instead.
"""

import argparse
import bisect
import re
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

Interval = tuple[float, float]

# From the least specific cause to the most specific, which wins where several are present.
CAUSES = ["none", "pacer", "disk", "zeroing", "footers", "sorter", "long turns", "host",
          "new memory"]
BIN_S = 50e-6
# A write, a turn or another thread's run counts as a cause from this length on.
LONG_S = 400e-6
# The clock is sampled every 0.5 ms, so a CPU without an event for this long was paused.
PAUSE_S = 900e-6
# A long turn belongs to the sorter or to a footer if their I/O is this near.
NEAR_S = 3e-3
# A record has no cause unless one fills this share of its time.
SHARE_MIN = 0.25
SEGMENT_BYTES, ZEROING_BYTES = 128 << 20, 256 << 10
TIMEOUT_S = 60

EVENTS = ["cpu-clock/freq=2000/", "iomap:iomap_dio_rw_begin", "iomap:iomap_dio_complete",
          "syscalls:sys_enter_io_uring_enter", "syscalls:sys_exit_io_uring_enter"]
LINE = re.compile(r"\s*(.+?)\s+\[(\d+)\]\s+([\d.]+):\s+(\S+):(.*)")
SWITCH = re.compile(r"next_comm=(.*) next_pid")


class Trace:
    """The intervals of a trace, by what happened in them."""

    def __init__(self, lines: Iterable[str], broker_cpu: int) -> None:
        self.intervals: dict[str, list[Interval]] = {name: [] for name in [*CAUSES, "group"]}
        self.last_event: dict[int, float] = {}
        self.start = 0.0
        self.running = (0.0, "swapper")
        self.turn_start = 0.0
        self.in_flight: dict[tuple[str, int], tuple[float, str]] = {}
        # The files that have had write groups, the open one last.
        self.files: list[str] = []
        for found in filter(None, map(LINE.match, lines)):
            cpu, now, event = int(found[2]), float(found[3]), found[4]
            self.start = self.start or now
            self.add_if_long("host", self.last_event.get(cpu, now), now, PAUSE_S)
            self.last_event[cpu] = now
            if cpu == broker_cpu:
                self.add_event(now, event, found[5])
        self.end = min(self.last_event.values())

    def add_if_long(self, cause: str, start: float, end: float, least: float = LONG_S) -> None:
        if start and end - start > least:
            self.intervals[cause].append((start, end))

    def add_event(self, now: float, event: str, fields: str) -> None:
        if switch := SWITCH.search(fields):
            (since, thread), self.running = self.running, (now, switch[1])
            if not thread.startswith(("swapper", "core-")):
                self.add_if_long("new memory" if thread == "memory" else "host", since, now)
        elif event.endswith("exit_io_uring_enter"):
            self.turn_start = now
        elif event.endswith("enter_io_uring_enter"):
            self.add_if_long("long turns", self.turn_start, now)
        elif event.startswith("iomap"):
            self.add_io(now, fields.split())

    def add_io(self, now: float, words: list[str]) -> None:
        inode, size, offset = words[3], int(words[5], 16), int(words[7], 16)
        if words[8] != "length":
            if begun := self.in_flight.pop((inode, offset), None):
                self.intervals[begun[1]].append((begun[0], now))
            return
        length, flags = int(words[9], 16), words[13]
        if "WRITE" not in flags or size != SEGMENT_BYTES:
            # The pipeline's consumer reads from memory, and only sorted files have other sizes.
            purpose = "sorter"
        elif length == ZEROING_BYTES and "DSYNC" in flags:
            purpose = "zeroing"
        elif offset > 0 and "DSYNC" not in flags and inode in self.files[:-1]:
            purpose = "footers"
        else:
            purpose = "group"
            self.files = [*(it for it in self.files if it != inode), inode]
        self.in_flight[inode, offset + length] = (now, purpose)


def overlaps(intervals: list[Interval], start: float, end: float) -> bool:
    """Returns whether one of the sorted, disjoint intervals overlaps the given one."""
    place = bisect.bisect(intervals, (end, end))
    return place > 0 and intervals[place - 1][1] > start


def causes_over_time(trace: Trace, limits: list[tuple[float, float]]) -> bytearray:
    """Returns the index of each bin's cause. `limits` has the pacer's rate over time."""
    known = {name: sorted(intervals) for name, intervals in trace.intervals.items()}
    found = {name: list(known[name]) for name in CAUSES if name != "long turns"}
    found["long turns"] = []

    def beside(start: float, end: float, otherwise: str) -> str:
        near = (it for it in ("footers", "sorter", "zeroing") if overlaps(known[it], start, end))
        return next(near, otherwise)

    for start, end in known["long turns"]:
        found[beside(start - NEAR_S, end + NEAR_S, "long turns")].append((start, end))
    # A relaxed record does not wait for its group, and then the pacer has no limit.
    for start, end in known["group"] if limits else []:
        if end - start > LONG_S:
            found[beside(start, end, "disk")].append((start, end))
        if rate := limits[max(0, bisect.bisect(limits, (start, 0)) - 1)][1]:
            found["pacer"].append((end, start + 1 / rate))
    bins = bytearray(int((trace.end - trace.start) / BIN_S) + 1)
    for index, name in enumerate(CAUSES):
        for start, end in found[name]:
            first, last = (min(len(bins), int((it - trace.start) / BIN_S)) for it in (start, end))
            bins[first:last] = bytes([index]) * max(0, last - first)
    return bins


def report(trace: Trace, bins: bytearray, times: Path) -> None:
    rows = (line.split(",") for line in times.read_text().splitlines()[1:])
    records = [(float(due), float(received)) for due, received in rows]
    records = [it for it in records if trace.start <= it[0] and it[1] <= trace.end]
    records.sort(key=lambda it: it[1] - it[0])
    slowest = records[len(records) * 99 // 100:]
    counts: Counter[str] = Counter()
    for due, received in slowest:
        span = bins[int((due - trace.start) / BIN_S):int((received - trace.start) / BIN_S)]
        index = max(range(1, len(CAUSES)), key=span.count)
        counts[CAUSES[index if span.count(index) >= SHARE_MIN * len(span) else 0]] += 1
    ranks = {"p50": 0.5, "p99": 0.99, "p99.9": 0.999}
    chosen = {name: records[int(len(records) * rank)] for name, rank in ranks.items()}
    print(", ".join(f"{name} {1e3 * (it[1] - it[0]):.2f} ms" for name, it in chosen.items()))
    shares = (f"{name} {100 * count / len(slowest):.0f} %" for name, count in counts.most_common())
    print(f"the slowest {len(slowest)} of {len(records)} sampled records:", ", ".join(shares))


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


def pacer_limit(metrics: str) -> float:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{metrics}/metrics", timeout=TIMEOUT_S) as page:
        found = re.search(r"\nthalweg_journal_flush_rate_limit\S* (\S+)", page.read().decode())
    return float(found[1]) if found else 0


def await_broker(metrics: str) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            pacer_limit(metrics)
            return
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def record(options: argparse.Namespace, folder: Path) -> list[tuple[float, float]]:
    """Runs the load, and traces it after the warm-up. Returns the pacer's limits meanwhile."""
    address, metrics = free_address(), free_address()
    processes: list[subprocess.Popen[bytes]] = []

    def start(cpu: int, *words: object) -> subprocess.Popen[bytes]:
        command = ["taskset", "-c", str(cpu), *map(str, words)]
        with (folder / "log").open("a") as log:
            processes.append(subprocess.Popen(command, stdout=log, stderr=log))
        return processes[-1]

    try:
        start(options.broker_cpu, options.programs / "thalweg", "serve", "--listen", address,
              "--metrics", metrics, "--data-dir", folder / "data")
        await_broker(metrics)
        relaxed = ["--config", f"flush.messages={2**63 - 1}"] if options.relaxed else []
        load = start(options.client_cpu, options.programs / "loadgen", "run", "--broker", address,
                     "--preset", "pipeline", "--seconds", options.warm_up + options.seconds + 2,
                     "--record-times", folder / "times.csv", "--keep-topic", *relaxed)
        time.sleep(options.warm_up)
        events = [word for event in EVENTS for word in ("-e", event)]
        perf = start(options.client_cpu, "perf", "record", "-k", "mono", "-m", "8M", "-o",
                     options.trace, "-C", f"{options.broker_cpu},{options.client_cpu}", *events,
                     "-e", "sched:sched_switch", "--filter", f"CPU == {options.broker_cpu}",
                     "sleep", options.seconds)
        limits = []
        while perf.poll() is None:
            limits.append((time.monotonic(), pacer_limit(metrics)))
            time.sleep(2)
        if perf.returncode or load.wait(10 * TIMEOUT_S):
            raise SystemExit((folder / "log").read_text())
        return [] if options.relaxed else limits
    finally:
        for process in processes:
            process.kill()
            process.wait()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder with `thalweg` and `loadgen`")
    parser.add_argument("scratch", type=Path, help="a folder on the disk to measure")
    parser.add_argument("--relaxed", action="store_true", help="use a relaxed topic")
    parser.add_argument("--seconds", type=int, default=30, help="the length of the trace")
    parser.add_argument("--warm-up", type=int, default=40, help="the seconds before it")
    parser.add_argument("--broker-cpu", type=int, default=1)
    parser.add_argument("--client-cpu", type=int, default=0)
    options = parser.parse_args()
    # The trace goes to memory, because writing it would disturb the disk.
    with tempfile.TemporaryDirectory(dir=options.scratch) as name, \
            tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
        options.trace = Path(memory, "perf.data")
        limits = record(options, Path(name))
        command = ["perf", "script", "-i", options.trace, "-F", "comm,cpu,time,event,trace"]
        script = subprocess.run(command, capture_output=True, text=True, check=True)
        trace = Trace(script.stdout.splitlines(), options.broker_cpu)
        report(trace, causes_over_time(trace, limits), Path(name, "times.csv"))


if __name__ == "__main__":
    main()
