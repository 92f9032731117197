"""A slow node is named and demoted, producers become fast again, and overload demotes no node.

    sick_nodes.py THALWEG FOLDER NAME=WRITER... [--only CASE,...]

Each WRITER is a command like tests/clients/writer.py. Each case has a new cluster, to which all of
them write at once, and ends by reading back every record. A failed case keeps its folder, and the
others still run. The script needs root, and exits with 77 if the kernel cannot cause the faults.
"""

import argparse
import contextlib
import shlex
import shutil
import signal
import subprocess
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial

import machines
import sick_faults
import sick_tenant
from harness import wait_for
from sick_cluster import Condition, Load, Naming, SickCluster, others
from sick_faults import CLIENTS, both_ways, dropped, loss, narrow_link, repeated

SKIPPED = 77
MB = 1_000_000
#: With this size, two writers send 2 MB/s together.
LARGE_RECORD_BYTES = 3_300
WARM_UP_S = 0.5
HEALTHY_S = 1.5
#: The printed p99 is that from this long after a fault's start.
AIM_S = 5
#: The time after a demotion in which clients find the new leaders.
SETTLE_S = 3
#: A p80 below this, or below three times the healthy one, has recovered. It is far above a healthy
#: latency, so that a busy machine passes. Without a demotion, each fault causes 70 ms or more.
RECOVERED_MS = 50
#: A fault that ends a leadership stops a partition for about 2 s, and for 4 s under overload.
GAP_MAX_S = 8
DISK_BYTES_PER_S = 8 * MB
QUOTA_BYTES_PER_S = MB
QUOTA_SET_S = 2

Fault = Callable[[SickCluster, int], AbstractContextManager[object]]


@contextlib.contextmanager
def limited_disk(cluster: SickCluster, node: int, **limits: int) -> Iterator[None]:
    cluster.disks[node].limit(**limits)
    try:
        yield
    finally:
        cluster.disks[node].limit()


def few_writes(cluster: SickCluster, node: int) -> AbstractContextManager[None]:
    return limited_disk(cluster, node, writes_per_s=20)


def few_bytes(cluster: SickCluster, node: int) -> AbstractContextManager[None]:
    return limited_disk(cluster, node, bytes_per_s=MB)


def stalls(length_s: float, period_s: float) -> Fault:
    return lambda cluster, node: repeated(cluster.disks[node].hang, cluster.disks[node].limit,
                                          length_s, period_s)


def pauses(length_s: float, period_s: float) -> Fault:
    return lambda cluster, node: repeated(partial(cluster.signal, node, signal.SIGSTOP),
                                          partial(cluster.signal, node, signal.SIGCONT),
                                          length_s, period_s)


def packet_loss(_: SickCluster, node: int) -> AbstractContextManager[None]:
    return dropped(both_ways(node, [*others(node), CLIENTS]), loss(10))


def wrong_mtu(_: SickCluster, node: int) -> AbstractContextManager[None]:
    return dropped(both_ways(node, others(node)), "meta length > 1400")


def slow_link(_: SickCluster, node: int) -> AbstractContextManager[None]:
    return narrow_link(node, MB)


@contextlib.contextmanager
def slow_after_restart(cluster: SickCluster, node: int) -> Iterator[None]:
    """Stops the node cleanly, which the status must tell, and starts it with a slow disk."""
    witness = others(node)[0]
    cluster.stop(node)
    wait_for(f"node {node} is shown as stopped",
             lambda: cluster.nodes_seen_by(witness)[node].get("is_stopped"),
             timeout_s=cluster.deadline_s, describe=partial(cluster.status, witness))
    problems = cluster.answered_status(witness)["problems"]
    assert f"node {node} is stopped" in problems, problems
    with few_writes(cluster, node):
        cluster.start(node)
        wait_for(f"node {node} is back", lambda: cluster.nodes_seen_by(witness)[node]["is_there"],
                 timeout_s=cluster.deadline_s)
        assert not cluster.nodes_seen_by(witness)[node]["is_stopped"]
        yield


@dataclass(frozen=True)
class Sickness:
    """A fault of one node, after which the cluster must name and demote that node."""

    fault: Fault
    cause: str
    is_controller: bool = False
    #: How long the latency is measured. It covers a whole period of a fault that repeats.
    measured_s: float = 3
    #: This is above AIM_S, because a busy machine blurs which node is slow.
    demotion_max_s: float = 10
    awaits_return: bool = False

    def __call__(self, cluster: SickCluster, load: Load) -> str:
        sick = cluster.roles()[0 if self.is_controller else 1]
        witness = others(sick)[0]
        healthy = load.run_for(HEALTHY_S)
        # No record of that window may still be in flight when the fault begins.
        load.run_for(0.2)
        with self.fault(cluster, sick):
            start = time.time()
            demoted_at = self.await_named(cluster, sick, witness)
            load.run_for(max(start + AIM_S, demoted_at + SETTLE_S, time.time()) - time.time())
            settled = load.run_for(self.measured_s)
            conditions = cluster.conditions(witness)
            raised = cluster.raised_metrics(others(sick))
        if self.awaits_return:
            await_return(cluster, sick)
        load.finish()
        figures = (f"demoted after {demoted_at - start:.1f} s; p99 healthy: "
                   f"{load.percentiles(99, healthy)}; from {AIM_S} s on: "
                   f"{load.percentiles(99, (start + AIM_S, settled[1]))}")
        for writer in load.writers:
            after, before = (writer.percentile_ms(80, it) for it in (settled, healthy))
            assert after <= max(RECOVERED_MS, 3 * before), f"p80 of {after:.0f} ms; {figures}"
        assert conditions == {sick: Condition(self.cause, "controller")}, conditions
        assert raised == {(sick, f"slow_{self.cause}"), (sick, "demoted")}, raised
        cluster.assert_none_named(but=sick)
        assert len(self.lines(cluster, sick, witness)) == 1, cluster.namings(witness)
        return figures

    def lines(self, cluster: SickCluster, sick: int, witness: int) -> list[Naming]:
        """Returns the right lines of a log. `network` may come first, while no cause is known."""
        return [it for it in cluster.namings(witness)
                if (it.node, it.cause, it.is_demoted) == (sick, self.cause, True)]

    def await_named(self, cluster: SickCluster, sick: int, witness: int) -> float:
        """Returns the time of the demotion."""
        return wait_for(f"node {sick} is demoted for its {self.cause}",
                        partial(self.lines, cluster, sick, witness), timeout_s=self.demotion_max_s,
                        check=cluster.assert_alive,
                        describe=partial(cluster.namings, witness))[0].at


def await_return(cluster: SickCluster, node: int) -> None:
    """Waits until a node that is well again has all its roles back."""
    witness = others(node)[0]
    wait_for(f"node {node} is taken back", lambda: not cluster.conditions(witness),
             timeout_s=cluster.deadline_s, poll_s=0.5, describe=partial(cluster.status, witness))
    cluster.await_balance()
    wait_for("no metric names a node", lambda: not cluster.raised_metrics(cluster.roles()))
    assert any(f"node {node} is well again" in line for line in cluster.log(witness))


def overload(cluster: SickCluster, load: Load) -> str:
    """A tenant saturates all disks, and then gets a quota. Without it again, a node crashes."""
    cluster.create_topics([sick_tenant.NAME], sick_tenant.PARTITIONS)
    controller, other, _ = cluster.roles()
    led = {node: {partition for topic, partition in cluster.led_by(node)
                  if topic == sick_tenant.NAME} for node in machines.nodes()}
    tenant = sick_tenant.Tenant(cluster.servers())
    for disk in cluster.disks.values():
        disk.limit(bytes_per_s=DISK_BYTES_PER_S)
    with tenant.writing():
        saturated = watch_overload(cluster, controller, 6)
        sick_tenant.set_quota(other, QUOTA_BYTES_PER_S)
        set_s = time.time() - saturated[1]
        watch_overload(cluster, controller, 3)
        throttled = watch_overload(cluster, controller, 10)
        sick_tenant.set_quota(other, None)
        watch_overload(cluster, controller, 2)
        cluster.assert_none_named()
        crashed_at = time.time()
        cluster.kill(controller)
        load.run_for(1)
        load.await_acks()
        crash = crashed_at, time.time()
    for disk in cluster.disks.values():
        disk.limit()
    load.await_acks()
    load.finish()
    used = tenant.rates(set(range(sick_tenant.PARTITIONS)), saturated)[0] / DISK_BYTES_PER_S
    means, peaks = zip(*([rate / QUOTA_BYTES_PER_S for rate in tenant.rates(it, throttled)]
                         for it in led.values()))
    gap_s = load.longest_gap_s(crash)
    figures = (f"the tenant took {used:.0%} of the disks; its quota was set in {set_s:.2f} s, and "
               f"it got {min(means):.2f} of it, and {max(peaks):.2f} in 5 s; p50 before: "
               f"{load.percentiles(50, saturated)}; p99 before: {load.percentiles(99, saturated)}; "
               f"p99 after: {load.percentiles(99, throttled)}; "
               f"a crash cost {gap_s:.1f} s")
    assert used > 0.5, f"there was no overload: {figures}"
    assert set_s < QUOTA_SET_S and min(means) > 0.9 and max(peaks) <= 1.25, figures
    assert gap_s < GAP_MAX_S, figures
    return figures


def watch_overload(cluster: SickCluster, controller: int, seconds: float) -> tuple[float, float]:
    """Checks for `seconds` that the controller and all ISRs stay, and returns that window."""
    start = time.time()
    while time.time() < start + seconds:
        assert cluster.controllers() == [controller], f"node {controller} is no longer controller"
        assert cluster.is_whole(controller), cluster.status(controller)
        time.sleep(0.5)
    return start, time.time()


def operator(cluster: SickCluster, load: Load) -> str:
    """Each node in turn is demoted and promoted by hand."""
    def run(verb: str, node: int) -> None:
        subprocess.run([cluster.thalweg, "cluster", verb, str(node), "--bootstrap-server",
                        cluster.servers()], check=True, capture_output=True, timeout=60)

    def is_out(node: int) -> bool:
        seen = cluster.nodes_seen_by(others(node)[0])[node]
        return ((seen["demoted_by"], seen["leads"], seen["in_sync"]) == ("operator", 0, 0)
                and cluster.raised_metrics(others(node)) == {(node, "demoted")})

    start = time.time()
    for node in cluster.roles():
        run("demote", node)
        wait_for(f"node {node} is shown as demoted, and has no role", partial(is_out, node),
                 describe=partial(cluster.status, node))
        load.await_acks()
        run("promote", node)
        cluster.await_balance()
        assert not cluster.conditions(node)
        load.await_acks()
    window = start, time.time()
    load.await_acks()
    load.finish()
    cluster.assert_none_named()
    return f"the longest gap was {load.longest_gap_s(window):.2f} s"


def outlast(load: Load, fault: AbstractContextManager[object]) -> float:
    """Checks that all partitions take records while a fault lasts, and returns the longest gap."""
    start = time.time()
    with fault:
        # Earlier acknowledgements may be for records from before the fault.
        load.run_for(1)
        load.await_acks()
    load.cluster.await_whole()
    window = start, time.time()
    load.await_acks()
    gap_s = load.longest_gap_s(window)
    assert gap_s < GAP_MAX_S, f"a partition took no records for {gap_s:.1f} s"
    return gap_s


def cut_links(cluster: SickCluster, load: Load) -> str:
    """Two nodes lose each other, but both reach the third. `trial.py` cuts one direction."""
    controller, one, other = cluster.roles()
    gaps_s = [outlast(load, dropped(both_ways(one, [other])))]
    cluster.assert_none_named()
    cluster.await_balance()
    gaps_s.append(outlast(load, dropped(both_ways(one, [controller]))))
    load.finish()
    return f"the longest gaps were {gaps_s[0]:.1f} s, and {gaps_s[1]:.1f} s with the controller"


def hung_disk(cluster: SickCluster, load: Load) -> str:
    """A disk stops, and works again once the others serve all partitions."""
    sick = cluster.roles()[1]
    gap_s = outlast(load, stalls(cluster.deadline_s, cluster.deadline_s)(cluster, sick))
    load.finish()
    cluster.assert_none_named(but=sick)
    return f"the longest gap was {gap_s:.1f} s"


@dataclass(frozen=True)
class Case:
    #: Checks the case, and returns its figures.
    run: Callable[[SickCluster, Load], str]
    record_bytes: int = 200
    shards: int = 1
    is_acks_one: bool = False


CASES = {
    "slow_disk": Case(Sickness(few_writes, "disk", awaits_return=True)),
    "slow_controller": Case(Sickness(few_writes, "disk", is_controller=True), shards=2),
    "stalling_disk": Case(Sickness(stalls(1, 3), "disk")),
    "narrow_disk": Case(Sickness(few_bytes, "disk"), LARGE_RECORD_BYTES),
    "throttled_process": Case(Sickness(pauses(0.09, 0.11), "process")),
    "flapping_process": Case(Sickness(pauses(2.5, 5), "process", measured_s=5)),
    # The losses are random, and so is the time until they stand out.
    "packet_loss": Case(Sickness(packet_loss, "network", demotion_max_s=30)),
    "wrong_mtu": Case(Sickness(wrong_mtu, "network"), LARGE_RECORD_BYTES),
    "narrow_link": Case(Sickness(slow_link, "network"), LARGE_RECORD_BYTES),
    "slow_after_restart": Case(Sickness(slow_after_restart, "disk")),
    "overload": Case(overload, shards=2),
    "operator": Case(operator, is_acks_one=True),
    "cut_links": Case(cut_links),
    "hung_disk": Case(hung_disk),
}


def passes(name: str, cluster: SickCluster, writers: dict[str, list[str]]) -> bool:
    case, start = CASES[name], time.time()
    try:
        with cluster.running(), contextlib.ExitStack() as stack:
            load = Load(cluster, writers, case.record_bytes, case.is_acks_one)
            stack.callback(load.kill)
            load.await_acks()
            load.run_for(WARM_UP_S)
            figures = case.run(cluster, load)
    except AssertionError:
        print(f"{name} FAILED:\n{traceback.format_exc(limit=-3)}", flush=True)
        for node in machines.nodes():
            shutil.rmtree(cluster.disk(node))
        return False
    print(f"{name} ({time.time() - start:.0f} s): {figures}", flush=True)
    shutil.rmtree(cluster.folder)
    return True


def main() -> int:
    machines.alone()
    # SIGTERM must not leave cgroups behind.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    parser = argparse.ArgumentParser()
    parser.add_argument("thalweg")
    parser.add_argument("folder")
    parser.add_argument("writers", nargs="+", metavar="NAME=WRITER")
    parser.add_argument("--only", metavar="CASE,...")
    given = parser.parse_args()
    names = list(dict.fromkeys(given.only.split(",") if given.only else CASES))
    if not set(names) <= set(CASES):
        parser.error(f"the cases are {', '.join(CASES)}")
    pairs = (writer.split("=", 1) for writer in given.writers)
    writers = {name: shlex.split(command) for name, command in pairs}
    machines.build()
    try:
        sick_faults.check_network_faults()
        with sick_faults.disks(given.folder) as disks:
            results = [passes(name, SickCluster(f"{given.folder}/{name}", given.thalweg, disks,
                                                CASES[name].shards), writers) for name in names]
    except sick_faults.Unsupported as error:
        print(error)
        return SKIPPED
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
