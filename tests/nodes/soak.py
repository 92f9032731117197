"""Four real nodes with every feature on carry real clients, while seeded faults follow each other.

    unshare --mount python soak.py THALWEG EARLIER MINIO FOLDER [--seed N] [--seconds 300]

The cluster starts with the program EARLIER, and is upgraded first. Once the disk mark deletes
records, rounds of all other faults follow. The first round is completed even if that takes longer.
FOLDER keeps the logs and samples.tsv, and after a failure the data directories and the bucket too.
The script needs root, and exits with 77 if it cannot mount.
"""

import argparse
import logging
import os
import resource
import shutil
import sys
import time
import traceback
from collections.abc import Iterator
from pathlib import Path

import soak_checks as checks
from soak_cluster import SoakCluster, Timeline
from soak_faults import Faults
from soak_load import Load
from soak_records import plan_topics
from soak_watch import DELETED, Watch
from tiered_harness import Minio

#: That of the tiered topics is a quarter of the run, but longer than a fault delays the readers.
RETENTION_S_MIN = 120


def endure(faults: Faults, timeline: Timeline, names: list[str], seconds: int) -> None:
    cluster, watch = faults.cluster, faults.watch
    faults.load.await_acks()
    faults.load.await_readers()
    faults.suffer(faults.upgrade)
    faults.load.increase()
    watch.start()
    cluster.until("the mark deletes records", lambda: watch.count(DELETED) and watch.deletions)
    timeline.note(f"the disk mark is reached; node {faults.survivor} runs until the end")
    while names:
        for name in faults.dice.sample(names, len(names)):
            if timeline.seconds() >= seconds and all(faults.counts[it] for it in names):
                return
            faults.suffer(faults.repeatable[name])
            cluster.run_for(faults.dice.uniform(0, 5))


def passes(results: list[Iterator[str]]) -> bool:
    """Runs all of these checks, so that one failure hides no other."""
    failures = 0
    for lines in results:
        try:
            for line in lines:
                print(f"  {line}", flush=True)
        except AssertionError:
            failures += 1
            print(f"FAILED: {traceback.format_exc()}", flush=True)
    return failures == 0


def soak(cluster: SoakCluster, timeline: Timeline, given: argparse.Namespace) -> None:
    cluster.await_healthy()
    load = Load(cluster, plan_topics(max(RETENTION_S_MIN, given.seconds // 4)))
    load.start()
    watch = Watch(cluster, load, timeline)
    faults = Faults(cluster, load, watch, timeline, given.seed)
    timeline.note(f"seed {given.seed}: the clients run against the earlier release")
    try:
        endure(faults, timeline, given.only or list(faults.repeatable), given.seconds)
        timeline.note(f"summary after these faults: {dict(faults.counts)}")
        is_good = passes([checks.check_healed(cluster), checks.check_mark(watch),
                          checks.check_history(watch),
                          *(checks.check_flat(watch, faults.survivor, figure)
                            for figure in checks.GROWTH_MAX),
                          checks.check_retained(load)])
        load.writers.finish()
        is_good &= passes([checks.check_followed(load), checks.check_compacted(load),
                           checks.check_replicas(cluster), checks.check_bucket(watch),
                           checks.check_counters(watch), checks.check_demotions(faults),
                           checks.check_logs(cluster)])
        watch.tasks.finish()
        cluster.check()
        assert is_good, "a check has failed"
    except Exception:
        timeline.note(f"the soak has failed\n{cluster.status_text(cluster.servers)}")
        raise


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser()
    for name in "thalweg", "earlier", "minio", "folder":
        parser.add_argument(name, type=os.path.abspath)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--seconds", type=int, default=300)
    parser.add_argument("--only", nargs="+", metavar="FAULT", help="methods of soak_faults.Faults")
    given = parser.parse_args()
    Path(given.folder).mkdir(parents=True, exist_ok=True)
    if os.listdir(given.folder):
        parser.error(f"{given.folder} is not empty")
    return given


def main() -> None:
    given, timeline = parse_arguments(), Timeline()
    logging.basicConfig(filename=f"{given.folder}/clients.log", format="%(asctime)s %(message)s")
    with (Minio(given.minio, given.folder) as store,
          SoakCluster(given.thalweg, given.earlier, given.folder, store) as cluster):
        soak(cluster, timeline, given)
    shutil.rmtree(f"{given.folder}/minio")
    cores = sum(os.times()[:4]) / timeline.seconds()
    own_mib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10
    timeline.note(f"passed, with {cores:.2f} cores in all, and {own_mib} MiB for the clients")


if __name__ == "__main__":
    try:
        main()
    except Exception:  # noqa: BLE001 - Python's own exit would wait for clients without brokers
        traceback.print_exc()
        sys.stderr.flush()
        os._exit(1)
