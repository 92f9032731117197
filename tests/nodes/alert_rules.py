"""Tests the rules of `thalweg metrics rules` with promtool, on synthetic series.

usage: alert_rules.py THALWEG FOLDER

Every alert must be silent on a healthy cluster. It must fire on its fault, after its delay and not
before, and no other alert may.
"""

import json
import re
import subprocess
import sys
import textwrap
from pathlib import Path
from typing import NamedTuple

#: The series have a sample each minute. A fault starts at `FAULT_MINUTE`.
FAULT_MINUTE, MINUTES = 20, 45
MANUAL = Path(__file__).parents[2] / "src/docs/operations.md"
FIRING = 'count by (alertname) (ALERTS{alertstate="firing"})'


class Rate(NamedTuple):
    """A counter's increase per minute."""

    per_minute: float


class Fault(NamedTuple):
    #: The alert's delay, in whole minutes after the fault's first sample.
    minutes: int
    #: The changed series of node `a`.
    series: dict[str, float | Rate]


PRODUCE = 'thalweg_request_seconds_bucket{api="Produce",le="%s"}'
FETCH = 'thalweg_request_seconds_bucket{api="Fetch",le="%s"}'
TURNS = 'thalweg_turn_seconds_bucket{le="%s"}'
DELAY = 'thalweg_topic_%s_seconds_bucket{topic="t",le="%s"}'
DELAY_PARTS = ("before_broker", "until_commit", "until_fetch")
LAG = 'thalweg_group_lag_seconds{group="g",topic="t"}'
STALLED = 'thalweg_group_status{group="g",status="stalled"}'
HELD = 'thalweg_cleanup_held{reason="%s"}'
SLOW = 'thalweg_node_slow_%s{node="2000"}'
CAUSES = ("disk", "process", "network")
FOLLOWER_LAG = 'thalweg_follower_lag_seconds{node="2000"}'
DEMOTED = 'thalweg_node_demoted{node="%s"}'
DISK_AGE = "thalweg_retention_disk_age_seconds"
#: Each node's series. Where an alert has a limit, they are close to it.
HEALTHY: dict[str, float | Rate] = {
    "up": 1,
    "thalweg_journal_failed": 0,
    "thalweg_journal_damaged_reads_total": 3,
    "thalweg_journal_full": 0,
    "thalweg_disk_free_bytes": 51,
    "thalweg_disk_reserve_bytes": 40,
    "thalweg_disk_size_bytes": 100,
    HELD % "remote_store": 0,
    HELD % "remote_conflict": 0,
    HELD % "disk_minimum_age": 0,
    "thalweg_remote_missing_ranges": 0,
    **{PRODUCE % bound: Rate(100) for bound in ("0.5", "1", "+Inf")},
    # A fetch waits for as long as its client wishes.
    FETCH % "0.5": Rate(0), FETCH % "1": Rate(100), FETCH % "+Inf": Rate(100),
    **{TURNS % bound: Rate(100) for bound in ("0.01", "0.025", "+Inf")},
    **{DELAY % (part, bound): Rate(100)
       for part in DELAY_PARTS for bound in ("0.1", "0.25", "+Inf")},
    LAG: 290,
    DISK_AGE: 400,
    'thalweg_group_status{group="g",status="ok"}': 1,
    "thalweg_oldest_transaction_seconds": 290,
    "thalweg_active_controller": 0,
    "thalweg_quorum_lost": 0,
    "thalweg_offline_partitions": 0,
    "thalweg_under_min_isr_partitions": 0,
    "thalweg_under_replicated_partitions": 0,
    **{SLOW % cause: 0 for cause in CAUSES},
    FOLLOWER_LAG: 29,
    DEMOTED % 2000: 0,
    "thalweg_damaged_ranges": 0,
    "thalweg_gap_ranges": 0,
    "thalweg_set_aside_copies": 0,
    "thalweg_leader_changes_total": 7,
    "thalweg_certificate_remaining_seconds": 15 * 86_400,
    "thalweg_certificate_reload_failed": 0,
    "thalweg_failed_logins_total": Rate(0.5),
}
FAULTS: list[tuple[str, Fault]] = [
    ("NodeDown", Fault(1, {"up": 0})),
    *(("NodeSlow", Fault(1, {SLOW % cause: 1})) for cause in CAUSES),
    ("DemotedNodeBehind", Fault(1, {DEMOTED % 2000: 1, FOLLOWER_LAG: 31})),
    ("JournalFailed", Fault(0, {"thalweg_journal_failed": 1})),
    ("DamagedReads", Fault(0, {"thalweg_journal_damaged_reads_total": 4})),
    ("DiskSpaceLow", Fault(1, {"thalweg_disk_free_bytes": 49})),
    ("DiskSpaceLow", Fault(1, {"thalweg_disk_free_bytes": 20})),
    ("DiskFull", Fault(0, {"thalweg_journal_full": 1})),
    ("DiskRetentionHeld", Fault(5, {HELD % "disk_minimum_age": 1})),
    ("ObjectStoreFailing", Fault(5, {HELD % "remote_store": 1})),
    ("ObjectStoreFailing", Fault(5, {HELD % "remote_conflict": 1})),
    ("RemoteRecordsMissing", Fault(0, {"thalweg_remote_missing_ranges": 1})),
    ("ProduceSlow", Fault(10, {PRODUCE % "0.5": Rate(50)})),
    ("EventLoopSlow", Fault(5, {TURNS % "0.01": Rate(50)})),
    *(("RecordsSlow", Fault(10, {DELAY % (part, "0.1"): Rate(50)})) for part in DELAY_PARTS),
    ("GroupLagging", Fault(5, {LAG: 310})),
    ("GroupLagging", Fault(5, {'thalweg_group_lag_seconds{overflow="true"}': 310})),
    ("GroupNearDiskRetention", Fault(1, {DISK_AGE: 360})),
    ("GroupStalled", Fault(5, {STALLED: 1})),
    ("GroupStalled", Fault(5, {'thalweg_group_status{overflow="true",status="stalled"}': 2})),
    ("TransactionOpen", Fault(1, {"thalweg_oldest_transaction_seconds": 310})),
    ("NoActiveController", Fault(1, {"thalweg_active_controller": 0})),
    ("QuorumLost", Fault(1, {"thalweg_quorum_lost": 1})),
    ("PartitionsOffline", Fault(0, {"thalweg_offline_partitions": 1})),
    ("PartitionsUnderMinIsr", Fault(0, {"thalweg_under_min_isr_partitions": 1})),
    ("PartitionsUnderReplicated", Fault(10, {"thalweg_under_replicated_partitions": 1})),
    ("RepairWaiting", Fault(10, {"thalweg_damaged_ranges": 1})),
    ("RecordsLost", Fault(0, {"thalweg_gap_ranges": 1})),
    ("RecordsSetAside", Fault(0, {"thalweg_set_aside_copies": 1})),
    ("LeadersFlapping", Fault(10, {"thalweg_leader_changes_total": Rate(1)})),
    ("CertificateExpiring", Fault(0, {"thalweg_certificate_remaining_seconds": 13 * 86_400})),
    ("CertificateReloadFailed", Fault(1, {"thalweg_certificate_reload_failed": 1})),
    ("LoginsFailing", Fault(5, {"thalweg_failed_logins_total": Rate(20)})),
]
#: Changes that no alert may report: a failover, a restart that resets counters, moves that wait
#: for a transaction, a demoted node that keeps up, and the catch-up of another node.
HARMLESS: list[dict[str, float | Rate]] = [
    {},
    {"thalweg_leader_changes_total": 30},
    {"thalweg_journal_damaged_reads_total": 0, "thalweg_leader_changes_total": 0},
    {HELD % "remote_moves_wait": 1},
    {DEMOTED % 2000: 1},
    {DEMOTED % 3000: 1, FOLLOWER_LAG: 600},
]


def samples(before: float | Rate | None, after: float | Rate | None) -> str:
    values, last = [], 0
    for minute in range(MINUTES + 1):
        value = before if minute < FAULT_MINUTE else after
        last = last + value.per_minute if isinstance(value, Rate) else value
        values.append("_" if last is None else str(last))
    return " ".join(values)


def labelled(series: str, job: str, node: str) -> str:
    name, _, labels = series.removesuffix("}").partition("{")
    return f'{name}{{job="{job}",instance="{node}",{labels}}}'


def case(changes: dict[str, float | Rate], firing: dict[int, list[str]]) -> dict:
    """Changes node `a` of a cluster, beside a healthy one and an unrelated target that is down.
    `firing` has the expected alerts at some minutes."""
    series = {labelled("up", "other", "x"): samples(0, 0)}
    for job in ("thalweg", "eu-thalweg"):
        for node in "abc":
            before = HEALTHY | {"thalweg_active_controller": int(node == "a")}
            after = before | changes if (job, node) == ("thalweg", "a") else before
            series |= {labelled(name, job, node): samples(before.get(name), value)
                       for name, value in after.items()}
    return {
        "name": str(changes), "interval": "1m",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "promql_expr_test": [
            {"expr": FIRING, "eval_time": f"{minute}m",
             "exp_samples": [{"labels": f'{{alertname="Thalweg{it}"}}', "value": 1}
                             for it in alerts]}
            for minute, alerts in firing.items()],
    }


def coordinator_change() -> dict:
    """A scrape within the delay finds the lag on no node. The alert fires on time all the same."""
    due = FAULT_MINUTE + 5
    changed = case({LAG: 310}, {due - 1: [], due: ["GroupLagging"]})
    for series in changed["input_series"]:
        if series["series"] == labelled(LAG, "thalweg", "a"):
            series["values"] = series["values"].replace("290 310 310", "290 310 stale")
    return changed


def main(thalweg: str, folder: str) -> None:
    rules, tests = Path(folder, "thalweg-rules.yml"), Path(folder, "tests.json")
    rules.write_bytes(subprocess.check_output([thalweg, "metrics", "rules"]))
    assert set(re.findall(r"alert: Thalweg(\w+)", rules.read_text())) == dict(FAULTS).keys()
    cases = [case(it, {minute: [] for minute in range(MINUTES)}) for it in HARMLESS]
    for alert, fault in FAULTS:
        due = FAULT_MINUTE + fault.minutes
        cases.append(case(fault.series, {due - 1: [], due: [alert]}))
    cases.append(coordinator_change())
    tests.write_text(json.dumps(
        {"rule_files": [rules.name], "evaluation_interval": "1m", "tests": cases}))
    example = Path(folder, "example.yml")
    example.write_text(textwrap.dedent(MANUAL.read_text().split("```yaml")[1].split("```")[0]))

    subprocess.run(["promtool", "check", "rules", rules], check=True)
    subprocess.run(["promtool", "check", "config", example], check=True)
    subprocess.run(["promtool", "test", "rules", tests], check=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
