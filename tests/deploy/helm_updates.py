"""Tests the chart's updates: helm_updates.py PROGRAMS THALWEG FOLDER RELEASED_CHART, as root.

The StatefulSet controller replaces the pods. RELEASED_CHART is the chart of the last release.
"""

import secrets
import sys

import machines
import volumes
from api_server import CHART
from harness import wait_for
from helm_release import RECORDS, Release, small
from kubelet import Kubelet
from stateful_set import start_kubernetes, update_while_machines_fail
from workload import Workload


def upgrade_in_place(release: Release, released_chart: str) -> None:
    """A release of the former chart keeps its values, its volumes and its secret."""
    def kept() -> dict[str, str]:
        objects = release.api.objects("statefulsets,persistentvolumeclaims,services")
        secret = release.api.get(f"secrets/{release.name}-peers")["data"]
        return {key: it["metadata"]["uid"] for key, it in objects.items()} | dict(secret)

    release.install(small({"log.retention.ms": 864_000_000}, podAnnotations={"team": "logs"},
                          storage={"size": "7Gi"}), released_chart)
    workload, before = Workload(release.bootstrap), kept()
    assert "lifecycle" not in release.pod(1).spec

    # These pods have no hook, so only Helm's check protects them.
    release.pod(1).fail_machine()
    release.pod(1).report(False)
    release.api.refuses(release.upgrade_command(""), f"{release.name}-1 is not ready")
    release.pod(1).repair_machine()
    release.wait_until_ready()
    release.api.refuses(release.upgrade_command("--set nameOverride=log"), "cannot be renamed")

    release.upgrade("")
    assert kept() == before
    for pod in map(release.pod, release.ordinals()):
        assert "lifecycle" in pod.spec and pod.object["metadata"]["annotations"]["team"] == "logs"
    assert "864000000" in release.thalweg("config describe --broker-id 1000 --all")
    workload.finish()
    print("a release of the former chart was upgraded in place")


def update_beside_demoted_node(release: Release) -> None:
    """The probes pass beside a demoted node, and a hook waits only while that node is behind."""
    release.thalweg("topic create slow --config follower.replication.throttled.replicas=*")
    release.thalweg("cluster demote 3")
    release.upgrade("--set podAnnotations.update=beside-demoted")
    assert "Node 3 is demoted" in release.thalweg("cluster status")
    print("an update has replaced a demoted node and the others")

    # The throttle only makes the catch-up last.
    release.thalweg("config set --all-brokers follower.replication.throttled.rate=1000")
    release.pod(3).fail_machine()
    release.thalweg("produce slow", ("x" * 999 + "\n") * 10_000)
    release.pod(3).repair_machine()
    health = ["sh", "/etc/thalweg/config/health.sh", "state"]
    wait_for("the lag", lambda: "demoted-lags" in release.pod(2).execute(health).stdout, poll_s=1)
    release.wait_until_ready()
    release.api.must(f"kubectl delete pod {release.name}-2 --wait=false")
    release.wait_until_held(2, "demoted-lags")
    release.thalweg("config unset --all-brokers follower.replication.throttled.rate")
    release.wait_until_ready()
    release.thalweg("cluster promote 3")
    release.thalweg("cluster status --wait 50s")
    print("a hook has waited until the demoted node had caught up")


def repair_by_upgrade(release: Release) -> None:
    """An operator overrides Helm's check and the hook, and at last uninstalls a broken cluster."""
    release.pod(1).fail_machine()
    release.pod(1).report(False)
    changed = r"--set 'config.num\.partitions=2'"
    release.api.refuses(release.upgrade_command(changed), "see updateWithUnreadyPods")
    release.api.must(release.upgrade_command(f"{changed} --set updateWithUnreadyPods=true"))
    release.wait_until_held(3)
    release.pod(3).execute(["sh", "-c", "kill 1"])
    release.wait_for_states("outdated", "terminating", "ready")
    release.wait_until_held(2)
    print("a new pod is ready while another node is down")

    release.api.must(f"kubectl delete pod {release.name}-1 --force")
    release.wait_until_ready()
    print("the update has gone on after the pod of the lost machine was replaced")

    release.pod(1).fail_machine()
    survivors = [release.container(2), release.container(3)]
    release.api.must(f"helm uninstall {release.name}")
    wait_for("the brokers stop", lambda: all(it.process.poll() == 0 for it in survivors),
             timeout_s=25)
    print("no hook delays the uninstall of a degraded cluster")


def update_rendered(kubelet: Kubelet) -> None:
    """As under Argo CD, the chart has no access to the cluster, and so makes no check."""
    release, api = Release(kubelet, "synced"), kubelet.api
    api.create("Secret", "own-secret", stringData={"secret": secrets.token_hex(32)})

    def render(number: int) -> str:
        values = small({"num.partitions": 1 + number}, peerSecret="own-secret", initialNodes=3)
        return api.must(f"helm template synced {CHART} --kube-version 1.34.0 --values -", values)

    api.must("kubectl apply -f -", render(0))
    release.wait_until_ready()
    workload = Workload(release.bootstrap)
    update_while_machines_fail(release, workload,
                               lambda number: api.must("kubectl apply -f -", render(number)))
    workload.finish()
    api.must("kubectl delete -f -", render(2))


def shorten_retention_on_full_disks(release: Release) -> None:
    def produce(text: str) -> bool:
        command = ["timeout", "-s", "KILL", "5", "thalweg", "produce", "orders"]
        return release.pod(1).execute(command, text=text).returncode == 0

    def fill(disks: int) -> None:
        def are_full() -> bool:
            produce(("x" * 9999 + "\n") * 500)
            return release.thalweg("cluster status").count("its disk is full") >= disks

        wait_for(f"{disks} full disks", are_full)

    release.install(small({"log.retention.check.interval.ms": 1000}, storage={"size": "130Mi"}))
    release.thalweg("topic create orders --partitions 3")
    # Node 1 is replaced last, so the hooks of both other pods see its full disk.
    folder = volumes.claim_folder(release.api, f"data-{release.name}-1")
    assert folder
    (folder / "lost+found/ballast").write_bytes(bytes(25 << 20))
    fill(1)
    assert produce(RECORDS)
    release.upgrade(r"--set-string 'config.log\.retention\.ms=1d'")
    print("one full disk does not hold back an update")

    (folder / "lost+found/ballast").unlink()
    fill(2)
    assert not produce(RECORDS)

    release.upgrade(r"--set-string 'config.log\.retention\.ms=5s'")
    wait_for("writes are accepted again", lambda: produce(RECORDS))
    release.thalweg("cluster status --wait 50s")
    print("a shorter retention was rolled out to full disks")


def main(programs: str, thalweg: str, folder: str, released_chart: str) -> None:
    kubelet = start_kubernetes(programs, thalweg, folder)
    release = Release(kubelet, "former")
    upgrade_in_place(release, released_chart)
    update_beside_demoted_node(release)
    repair_by_upgrade(release)
    update_rendered(kubelet)
    shorten_retention_on_full_disks(Release(kubelet, "full"))


if __name__ == "__main__":
    machines.alone()
    main(*sys.argv[1:])
