"""Tests the chart: helm.py PROGRAMS THALWEG FOLDER, from the top of the tree, as root.

Helm installs and upgrades it on a real API server, and real brokers replay the pods. PROGRAMS is
the folder with helm, kubectl and the servers. Nothing enforces the policies or routes the Services.
"""

import secrets
import subprocess
import sys
import urllib.request
from pathlib import Path

import machines
from api_server import CHART, ApiServer, Object
from confluent_kafka.admin import AdminClient, PartitionMetadata
from containers import Engine
from harness import wait_for
from helm_release import MACHINE_ADDRESS, Release
from helm_values import NODE_PORTS, check_upgrades, check_values
from workload import TOPIC, Workload

ZONES = {1: "zone-a", 2: "zone-b", 3: "zone-c", 4: "zone-a"}
RECORDS = "".join(f"{number}\n" for number in range(500))
PROMETHEUS = [{"podSelector": {"matchLabels": {"app": "prometheus"}}}]
SECURED: Object = {"tls": {"secret": "certificate"}, "auth": {"secret": "users"}}
EVERYTHING: Object = SECURED | {
    "cores": 1, "racks": {"fromZones": True},
    "external": {"enabled": True, "host": "broker-{node}.outside.test",
                 "annotations": {"host": "broker-{node}.outside.test"}},
    "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
    "networkPolicy": {"metricsFrom": PROMETHEUS}}


def prepare(api: ApiServer) -> dict[str, str]:
    """Creates the machines, the Secrets and the type ServiceMonitor. Returns a client's login."""
    for number, zone in ZONES.items():
        labels = {"topology.kubernetes.io/zone": zone}
        api.create("Node", f"machine-{number}", metadata={"labels": labels})
    # Only the name of the Prometheus Operator's type is defined here, and not its schema.
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    api.create("CustomResourceDefinition", "servicemonitors.monitoring.coreos.com",
               "apiextensions.k8s.io/v1", spec={
                   "group": "monitoring.coreos.com", "scope": "Namespaced",
                   "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
                   "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}]})

    names = ",".join(f"DNS:*.{it}" for it in ("outside.test", "many.default.svc.cluster.local",
                                              "one.default.svc.cluster.local"))
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    broker = (f"{new} -subj /CN=broker -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key "
              f"-addext basicConstraints=CA:FALSE -addext subjectAltName={names}")
    for command in f"{new} -subj /CN=ca -keyout ca.key -out ca.crt", broker:
        subprocess.run(command.split(), cwd=api.folder, check=True, capture_output=True)
    files = {name: (api.folder / name).read_text() for name in ("tls.crt", "tls.key", "ca.crt")}
    api.create("Secret", "certificate", type="kubernetes.io/tls", stringData=files)
    password = secrets.token_hex(16) + " $\"'#=:,\\!"
    users = f"other=unused\r\nadmin = {password}\r\n".replace("\\", "\\\\")
    api.create("Secret", "users", stringData={"users.properties": users})
    return {"security.protocol": "SASL_SSL", "ssl.ca.location": str(api.folder / "ca.crt"),
            "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "admin", "sasl.password": password}


def check_records(release: Release) -> None:
    lines = release.thalweg("consume kept --from-beginning --until-end").splitlines(keepends=True)
    assert "".join(sorted(lines, key=int)) == RECORDS


def grow_and_shrink(release: Release) -> None:
    """One node grows to three, loses its volume, and is alone again, with the same records."""
    release.install({"nodes": 1, "cores": 1, "ioUring": {"enabled": True}, "external": NODE_PORTS,
                     "config": {"log.retention.ms": 864_000_000}})
    assert release.pods[1].driver() == "io_uring"
    assert "864000000" in release.thalweg("config describe --broker-id 1000 --all")
    release.thalweg("topic create kept")
    release.thalweg("produce kept", RECORDS)
    assert release.thalweg("consume kept --group readers --from-beginning --until-end") == RECORDS

    release.scale("--set nodes=3")
    release.thalweg("topic replicate kept")
    client = AdminClient({"bootstrap.servers": f"{release.pods[1].address}:9094", "log_level": 0})
    brokers = client.list_topics(None, 60).brokers.values()
    advertised = sorted((str(it.host), it.port) for it in brokers)
    services = [release.objects[f"Service/one-{node}-external"] for node in release.ordinals]
    assert advertised == [(MACHINE_ADDRESS, it["spec"]["ports"][0]["nodePort"]) for it in services]
    assert [release.selected(it) for it in services] == [[1], [2], [3]]
    del client
    release.thalweg("cluster status --wait 50s")
    release.replace_pod(1, loses_volume=True)
    assert "To start over" in release.pods[1].log.read_text()
    check_records(release)
    print("one node has grown to three, and has rejoined them with an empty volume")

    for topic in "kept", "__consumer_offsets":
        release.thalweg(f"topic replicate {topic} --replicas 1")
    release.remove_node(3)
    release.remove_node(2)
    release.scale("--set nodes=1 --set removedNodes={2,3}")
    release.uninstall()
    release.install(SECURED | {"nodes": 1, "cores": 1})
    check_records(release)
    assert release.thalweg("consume kept --group readers --from-beginning --until-end") == ""
    release.uninstall()
    print("three nodes have shrunk to one, which was installed again with TLS and a login")


def check_policies(release: Release) -> None:
    objects = release.api.objects("networkpolicies,poddisruptionbudgets,servicemonitors")
    selector = release.spec["selector"]
    budget = objects["PodDisruptionBudget/many"]["spec"]
    assert budget == {"maxUnavailable": 1, "selector": selector}
    [spread] = release.pod["topologySpreadConstraints"]
    assert (spread["topologyKey"], spread["labelSelector"]) == ("topology.kubernetes.io/zone",
                                                                selector)
    policy = objects["NetworkPolicy/many"]["spec"]
    assert policy["podSelector"] == selector
    rules = [(it.get("from"), [port["port"] for port in it["ports"]]) for it in policy["ingress"]]
    clients = [{"podSelector": {"matchLabels": {"thalweg-client": "true"}}}]
    assert rules == [([{"podSelector": selector}], [9092, 9192]), (clients, [9092]),
                     (PROMETHEUS, [9644]), (None, [9094])]

    monitor, service = objects["ServiceMonitor/many"], release.objects["Service/many"]
    assert monitor["metadata"]["labels"]["release"] == "prometheus"
    labels = monitor["spec"]["selector"]["matchLabels"]
    assert labels.items() <= service["metadata"]["labels"].items()
    [endpoint] = monitor["spec"]["endpoints"]
    assert endpoint["relabelings"] == [
        {"action": "replace", "targetLabel": "job", "replacement": "thalweg/default/many"}]
    [port] = [it["targetPort"] for it in service["spec"]["ports"] if it["name"] == endpoint["port"]]
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    url = f"http://{release.pods[1].address}:{port}{endpoint['path']}"
    with direct.open(url, timeout=60) as page:
        assert b"thalweg_" in page.read()


def check_racks_and_security(release: Release, login: dict[str, str]) -> None:
    config: Object = {"bootstrap.servers": "broker-1.outside.test:9094", "log_level": 0}
    client = AdminClient({**config, **login})
    nodes = client.describe_cluster().result(60).nodes
    assert {(it.host, it.port, it.rack) for it in nodes} == {
        (f"broker-{node}.outside.test", 9094, ZONES[node]) for node in release.ordinals}

    pod = release.pods[1]
    without_login = "security.protocol=SSL\nssl.ca.location=/etc/thalweg/tls/ca.crt\n"
    (release.engine.image / "no-login.properties").write_text(without_login)
    denied = pod.execute(["thalweg", "topic", "list", "--command-config", "/no-login.properties"])
    assert denied.returncode != 0 and "SASL" in denied.stderr, denied.stderr
    no_zone = pod.execute(["sh", "-c", "ZONE= sh /etc/thalweg/config/start.sh"])
    assert no_zone.returncode != 0 and "has no label" in no_zone.stderr, no_zone.stderr


def scale_down(release: Release, node: int) -> None:
    """Follows the procedure of values.yaml, and tries to skip each of its steps."""
    api, fewer = release.api, f"--set nodes={node - 1}"
    confirmed = f"{fewer} --set removedNodes={{{node}}}"
    api.refuses(release.upgrade_command(confirmed), f"Node {node} is still a member")
    release.remove_node(node)
    api.refuses(release.upgrade_command(fewer), "adding the node to removedNodes")
    release.scale(confirmed)
    api.refuses(release.upgrade_command(f"--set nodes={node} --set-json removedNodes=[]"),
                f"kubectl -n default delete pvc data-many-{node}")
    api.must(f"kubectl delete pvc data-many-{node}")


def partitions(workload: Workload, topic: str) -> list[PartitionMetadata]:
    return list(workload.producer.list_topics(topic, 60).topics[topic].partitions.values())


def run_secured(release: Release, login: dict[str, str]) -> None:
    """Three nodes with every option are scaled and updated while a client outside writes."""
    release.install(EVERYTHING)
    assert release.pods[1].driver() == "threads"
    check_policies(release)
    check_racks_and_security(release, login)
    workload = Workload("broker-1.outside.test:9094", login)
    for flags, message in (("--set auth.secret=", "tls.secret and auth.secret"),
                           ("--set storage.size=1Ti", "storage cannot change"),
                           ("--set tls.secret= --set external.enabled=false", "rolling update")):
        release.api.refuses(release.upgrade_command(flags), message)
    print("three nodes have racks, TLS, a login and addresses for clients outside")

    release.scale("--set nodes=4")
    wait_for("node 4 gets replicas", lambda: any(
        4000 in partition.replicas for partition in partitions(workload, TOPIC)))
    workload.wait_for_writes()
    scale_down(release, 4)
    print("a fourth node has joined, and was removed")

    before = release.spec["template"]
    release.api.must(f"helm upgrade many {CHART} --values -",
                     EVERYTHING | {"config": {"num.partitions": 7}})
    for ordinal in reversed(release.ordinals):
        release.replace_pod(ordinal)
    assert release.spec["template"] != before, "new settings would not restart the pods"
    workload.wait_for_writes()
    workload.finish()
    release.thalweg("topic create kept --replication-factor 1")
    assert wait_for("the new topic", lambda: len(partitions(workload, "kept"))) == 7
    print("a rolling update has applied new settings")


def replace_listed_node(release: Release) -> None:
    """A node that formed the cluster is removed, and a new one joins under its id."""
    refusal = release.pods[1].execute(["thalweg", "cluster", "remove-node", "3"]).stderr
    for topic in TOPIC, "__consumer_offsets":
        assert topic in refusal and "topic replicate" in refusal, refusal
        release.thalweg(f"topic replicate {topic} --replicas 2")
    release.thalweg("produce kept", RECORDS)
    scale_down(release, 3)
    release.scale("--set nodes=3 --set-json removedNodes=[]")
    for topic in release.thalweg("topic list").split():
        release.thalweg(f"topic replicate {topic}")
    release.thalweg("cluster status --wait 50s")
    release.replace_pod(1)
    check_records(release)
    print("the cluster has shrunk below its initial size, and has grown again")


def main(programs: str, thalweg: str, folder: str) -> None:
    engine = Engine(thalweg, folder)
    api = ApiServer(Path(programs), engine.folder)
    check_values(api)
    check_upgrades(api)
    api.must("kubectl apply --dry-run=server --validate=strict -f tuning/kubernetes.yaml")
    login = prepare(api)
    grow_and_shrink(Release(api, engine, "one"))
    release = Release(api, engine, "many")
    run_secured(release, login)
    replace_listed_node(release)


if __name__ == "__main__":
    machines.alone()
    main(*sys.argv[1:])
