"""Forty consumers replay a quiet topic from a broker in a cgroup of 256 MiB.

    memory_replay.py THALWEG FOLDER

The topic's batches of 1 KB lie between those of a busy topic. They are read first from unsorted
segments, then while a flood of tiny batches is written and sorted. The script needs root, and exits
with 77 if it cannot make a memory cgroup.
"""

import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

from confluent_kafka import Consumer, TopicPartition
from harness import assert_running, free_ports, wait_for
from memory_cap import SMALL_MIB, Peak, broker, cgroup, metric
from raw_client import Connection, batch, create_topic_frame, produce_errors, produce_frame

CONSUMERS = 40
QUIET_BATCHES = 1_000
#: A read skips the first gap between two batches, and reads across the second.
GAPS = (150_000, 20_000)


def produce(port, frames, times):
    with Connection(port) as connection:
        for _ in range(times):
            for response in connection.call_all(frames):
                assert not any(produce_errors(response))


def replay(port, process):
    config = {"bootstrap.servers": f"127.0.0.1:{port}", "group.id": "unused", "log_level": 0,
              "enable.auto.commit": False}
    left = {Consumer(config): 2 * len(GAPS) * QUIET_BATCHES for _ in range(CONSUMERS)}
    for consumer in left:
        consumer.assign([TopicPartition("quiet", it, 0) for it in (0, 1)])

    def have_finished():
        assert_running("the broker", process)
        for consumer in left:
            left[consumer] -= sum(not it.error() for it in consumer.consume(5_000, 0))
        return not any(left.values())

    wait_for("all consumers finish", have_finished, describe=lambda: list(left.values()))
    with ThreadPoolExecutor(CONSUMERS) as pool:
        pool.map(Consumer.close, left)


def unsorted(port, metrics, process):
    with Connection(port) as connection:
        for name, partitions in ("quiet", 2), ("busy", 64):
            connection.call(create_topic_frame(name, partitions))
    quiet = produce_frame("quiet", [0, 1], batch(b"q" * 930))
    for gap in GAPS:
        produce(port, [quiet, produce_frame("busy", [0], batch(b"b" * gap))] * 10,
                QUIET_BATCHES // 10)
    replay(port, process)
    assert metric(metrics, "thalweg_journal_sorted_segments") == 0


def while_sorting(port, metrics, process):
    with ThreadPoolExecutor() as pool:
        tiny = produce_frame("busy", range(64), batch(b"t" * 80))
        flood = pool.submit(produce, port, [tiny] * 10, 1_000)
        replay(port, process)
        flood.result()
    wait_for("the sorter", lambda: metric(metrics, "thalweg_journal_sorted_segments") >= 5)
    replay(port, process)


def run(options, group, phase, setting):
    port, metrics = free_ports(2)
    with broker(options, group, "data", "--listen", f"127.0.0.1:{port}", "--metrics",
                f"127.0.0.1:{metrics}", "--override", setting) as process:
        wait_for("the start", lambda: metric(metrics, "thalweg_journal_segments") > 0,
                 retried=(OSError,))
        phase(port, metrics, process)


def main(thalweg, folder):
    options = SimpleNamespace(thalweg=thalweg, folder=folder)
    with cgroup(SMALL_MIB) as (group, peak_file):
        peak = Peak(group / peak_file)
        run(options, group, unsorted, "journal.sort.enable=false")
        print(f"unsorted: a peak of {peak.mib()} MiB")
        run(options, group, while_sorting, "journal.sort.delay.ms=0")
        print(f"while sorting: a peak of {peak.mib()} MiB")
        assert peak.mib() <= SMALL_MIB


main(*sys.argv[1:])
