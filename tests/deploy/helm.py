"""Tests the chart: helm.py PROGRAMS THALWEG FOLDER, from the top of the tree, as root.

Helm installs and upgrades it on a real API server, and real brokers run the pods. PROGRAMS is the
folder with helm, kubectl and the servers. Nothing enforces the policies or routes the Services.
"""

import secrets
import subprocess
import sys
import urllib.request

import machines
from api_server import CHART, ApiServer, Object
from confluent_kafka.admin import AdminClient, NewTopic, PartitionMetadata
from harness import wait_for
from helm_dependency import run_as_dependency
from helm_health import check_health_script
from helm_release import RECORDS, SMALL, Release, manual_commands, small
from helm_values import NODE_PORTS, check_upgrades, check_values
from kubelet import DOMAIN, MACHINE_ADDRESS, connect
from stateful_set import start_kubernetes
from workload import TOPIC, Workload

ZONES = {1: "zone-a", 2: "zone-b", 3: "zone-c", 4: "zone-a"}
PROMETHEUS = [{"podSelector": {"matchLabels": {"app": "prometheus"}}}]
SECURED: Object = SMALL | {"tls": {"secret": "inside"},
                           "auth": {"secret": "users", "superUsers": ["mirror"]}}
EVERYTHING: Object = SECURED | {
    "racks": {"fromZones": True},
    "external": {"enabled": True, "host": "broker-{node}.outside.test", "tlsSecret": "outside",
                 "annotations": {"host": "broker-{node}.outside.test"}},
    "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
    "networkPolicy": {"metricsFrom": PROMETHEUS}}


def issue_certificate(api: ApiServer, name: str, *domains: str) -> dict[str, str]:
    """Returns the files of a wildcard certificate from a new CA, which are in the folder `name`."""
    folder, names = api.folder / name, ",".join(f"DNS:*.{it}" for it in domains)
    folder.mkdir()
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    broker = (f"{new} -subj /CN=broker -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key "
              f"-addext basicConstraints=CA:FALSE -addext subjectAltName={names}")
    authority = f"{new} -subj /CN={name} -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign"
    for command in authority, broker:
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    return {it: (folder / it).read_text() for it in ("tls.crt", "tls.key", "ca.crt")}


def store_users(api: ApiServer, password: str) -> None:
    """Gives all users one password."""
    lines = "".join(f"{user} = {password}\r\n" for user in ("other", "admin", "mirror"))
    api.must("kubectl apply -f -", {
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "users"},
        "stringData": {"users.properties": lines.replace("\\", "\\\\")}})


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

    inside = issue_certificate(api, "inside", f"many.{DOMAIN}", f"one.{DOMAIN}")
    api.create("Secret", "inside", type="kubernetes.io/tls", stringData=inside)
    # A public CA signs no name of the cluster, and its Secret has no ca.crt.
    outside = issue_certificate(api, "outside", "outside.test")
    del outside["ca.crt"]
    api.create("Secret", "outside", type="kubernetes.io/tls", stringData=outside)
    password = secrets.token_hex(16) + " $\"'#=:,\\!"
    store_users(api, password)
    return {"security.protocol": "SASL_SSL", "ssl.ca.location": str(api.folder / "outside/ca.crt"),
            "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "mirror", "sasl.password": password}


def check_console(release: Release) -> None:
    """`kubectl port-forward` connects to the loopback address in the pod's network namespace."""
    [command] = manual_commands("Open the console")
    fetch = ("import http.client as h; c = h.HTTPConnection('localhost', "
             f"{command.split()[-1]}); c.request('GET', '/'); print(c.getresponse().read())")
    enter = ["nsenter", f"--target={release.container(1).pid}", "--net"]
    assert b"Thalweg" in subprocess.check_output([*enter, sys.executable, "-c", fetch], timeout=60)


def grow_and_shrink(release: Release) -> None:
    """One node grows to three, loses its volume, and is alone again, with the same records."""
    release.install(small({"log.retention.ms": 864_000_000}, nodes=1, ioUring={"enabled": True},
                          external=NODE_PORTS))
    assert release.container(1).driver() == "io_uring"
    check_console(release)
    assert "864000000" in release.thalweg("config describe --broker-id 1000 --all")
    release.thalweg("topic create kept")
    release.thalweg("produce kept", RECORDS)
    assert release.thalweg("consume kept --group readers --from-beginning --until-end") == RECORDS

    release.scale("--set nodes=3")
    release.thalweg("topic replicate kept")
    address = release.container(1).address
    client = AdminClient({"bootstrap.servers": f"{address}:9094", "log_level": 0})
    brokers = client.list_topics(None, 60).brokers.values()
    advertised = sorted((str(it.host), it.port) for it in brokers)
    services = [release.api.get(f"services/one-{node}-external") for node in release.ordinals()]
    assert advertised == [(MACHINE_ADDRESS, it["spec"]["ports"][0]["nodePort"]) for it in services]
    selected = [[pod.name for pod in release.kubelet.selected(it)] for it in services]
    assert selected == [["one-1"], ["one-2"], ["one-3"]]
    del client
    release.thalweg("cluster status --wait 50s")
    release.api.must("kubectl delete pvc data-one-1 --wait=false")
    release.replace_pod(1)
    assert "To start over" in release.pod(1).log()
    release.check_records()
    print("one node has grown to three, and has rejoined them with an empty volume")

    release.thalweg("topic replicate kept --replicas 1")
    release.remove_node(3)
    release.remove_node(2)
    release.scale("--set nodes=1 --set removedNodes={2,3}")
    release.uninstall()
    release.install(SECURED | small({"log.retention.ms": 864_000_000}, nodes=1))
    release.check_records()
    metrics = connect(release.container(1).address, 9644, 60, "HTTPS")
    metrics.request("GET", "/metrics")
    assert metrics.getresponse().status == 401
    metrics.close()
    assert release.thalweg("consume kept --group readers --from-beginning --until-end") == ""
    print("three nodes have shrunk to one, which was installed again with TLS and a login")
    open_only_on_purpose(release, small({"log.retention.ms": 864_000_000}, nodes=1))


def open_only_on_purpose(release: Release, unsecured: Object) -> None:
    """Values that lack a Secret do not open a single node, and the manual's procedure does."""
    api, name = release.api, release.name
    upgrade = f"helm upgrade {name} {CHART} --values -"
    api.refuses(upgrade, "set auth.disabled=true", unsecured | {"tls": SECURED["tls"]})
    api.refuses(upgrade, "set tls.disabled=true", unsecured | {"auth": SECURED["auth"]})
    release.uninstall()
    api.refuses(f"helm install {name} {CHART} --values -", "is not set", unsecured)

    release.install(SECURED | unsecured)
    release.follow("Turn off logins or TLS")
    release.wait_until_ready()
    release.upgrade("--set tls.secret= --set tls.disabled=true")
    release.check_records()
    client = AdminClient({"bootstrap.servers": release.bootstrap, "log_level": 0})
    assert "kept" in client.list_topics(None, 60).topics
    release.uninstall()
    print("a secured node was opened only on purpose")


def check_policies(release: Release) -> None:
    objects = release.api.objects("networkpolicies,poddisruptionbudgets,servicemonitors")
    selector = release.spec()["selector"]
    budget = objects["PodDisruptionBudget/many"]["spec"]
    assert budget == {"maxUnavailable": 1, "selector": selector}
    [spread] = release.pod(1).object["spec"]["topologySpreadConstraints"]
    assert (spread["topologyKey"], spread["labelSelector"]) == ("topology.kubernetes.io/zone",
                                                                selector)
    policy = objects["NetworkPolicy/many"]["spec"]
    assert policy["podSelector"] == selector
    rules = [(it.get("from"), [port["port"] for port in it["ports"]]) for it in policy["ingress"]]
    clients = [{"podSelector": {"matchLabels": {"thalweg-client": "true"}}}]
    assert rules == [([{"podSelector": selector}], [9092, 9192]), (clients, [9092]),
                     (PROMETHEUS, [9644]), (None, [9094])]

    monitor, service = objects["ServiceMonitor/many"], release.api.get("services/many")
    assert monitor["metadata"]["labels"]["release"] == "prometheus"
    labels = monitor["spec"]["selector"]["matchLabels"]
    assert labels.items() <= service["metadata"]["labels"].items()
    [endpoint] = monitor["spec"]["endpoints"]
    assert endpoint["relabelings"] == [
        {"action": "replace", "targetLabel": "job", "replacement": "thalweg/default/many"}]
    [port] = [it["targetPort"] for it in service["spec"]["ports"] if it["name"] == endpoint["port"]]
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    url = f"http://{release.container(1).address}:{port}{endpoint['path']}"
    with direct.open(url, timeout=60) as page:
        assert b"thalweg_" in page.read()


def check_racks_and_security(release: Release, login: dict[str, str]) -> None:
    config: Object = {"bootstrap.servers": "broker-1.outside.test:9094", "log_level": 0}
    client = AdminClient({**config, **login})
    nodes = client.describe_cluster().result(60).nodes
    assert {(it.host, it.port, it.rack) for it in nodes} == {
        (f"broker-{node}.outside.test", 9094, ZONES[node]) for node in release.ordinals()}
    # The login is that of a further super user. Others need an ACL.
    ordinary = AdminClient({**config, **login, "sasl.username": "other"})
    error = ordinary.create_topics([NewTopic("denied", 1)])["denied"].exception(60)
    assert "AUTHORIZATION_FAILED" in str(error), error

    pod = release.pod(1)
    without_login = "security.protocol=SSL\nssl.ca.location=/etc/thalweg/tls/ca.crt\n"
    (release.kubelet.engine.image / "no-login.properties").write_text(without_login)
    denied = pod.execute(["thalweg", "topic", "list", "--command-config", "/no-login.properties"])
    assert denied.returncode != 0 and "SASL" in denied.stderr, denied.stderr
    no_zone = pod.execute(["sh", "-c", "ZONE= sh /etc/thalweg/config/start.sh"])
    assert no_zone.returncode != 0 and "has no label" in no_zone.stderr, no_zone.stderr


def scale_down(release: Release, node: int) -> None:
    """Follows the procedure of the manual, and tries to skip each of its steps."""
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
    assert release.container(1).driver() == "threads"
    check_policies(release)
    check_racks_and_security(release, login)
    workload = Workload("broker-1.outside.test:9094", login)
    for flags, message in (("--set auth.secret= --set auth.disabled=true",
                            "tls.secret and auth.secret"),
                           ("--set storage.size=1Ti", "storage cannot change"),
                           ("--set tls.secret=,tls.disabled=true,external.enabled=false",
                            "rolling update")):
        release.api.refuses(release.upgrade_command(flags), message)
    print("three nodes have racks, TLS, a login and addresses for clients outside")

    release.scale("--set nodes=4")
    wait_for("node 4 gets replicas", lambda: any(
        4000 in partition.replicas for partition in partitions(workload, TOPIC)))
    workload.wait_for_writes()
    scale_down(release, 4)
    print("a fourth node has joined, and was removed")

    release.api.must(f"helm upgrade many {CHART} --values -",
                     EVERYTHING | small({"num.partitions": 7}))
    release.wait_until_ready()
    workload.wait_for_writes()
    workload.finish()
    release.thalweg("topic create kept --replication-factor 1")
    assert wait_for("the new topic", lambda: len(partitions(workload, "kept"))) == 7
    print("a rolling update has applied new settings")


def change_password(release: Release, old: str) -> None:
    """Changes the Secret first, which the manual warns of, and then follows the manual."""
    def is_admitted() -> bool:
        return release.pod(1).execute(["thalweg", "topic", "list"]).returncode == 0

    new = secrets.token_hex(16)
    (release.kubelet.engine.image / "password").write_text(f"{new}\n")
    store_users(release.api, new)
    wait_for("the lockout", lambda: not is_admitted())
    store_users(release.api, old)
    wait_for("the old password", is_admitted)
    release.thalweg("user add admin --password-file /password")
    # Until the Secret follows, the hook cannot know whether it is safe to stop.
    release.api.must("kubectl delete pod many-3 --wait=false")
    release.wait_until_held(3, "refused")
    store_users(release.api, new)
    release.pod(3).execute(["sh", "-c", "kill 1"])
    release.wait_until_ready()
    print("the administrator's password was changed")


def replace_listed_node(release: Release) -> None:
    """A node that formed the cluster is removed, and a new one joins under its id."""
    refusal = release.pod(1).execute(["thalweg", "cluster", "remove-node", "3"]).stderr
    assert TOPIC in refusal and "topic replicate" in refusal, refusal
    release.thalweg(f"topic replicate {TOPIC} --replicas 2")
    release.thalweg("produce kept", RECORDS)
    scale_down(release, 3)
    release.scale("--set nodes=3 --set-json removedNodes=[]")
    for topic in release.thalweg("topic list").split():
        release.thalweg(f"topic replicate {topic}")
    release.thalweg("cluster status --wait 50s")
    release.replace_pod(1)
    release.check_records()
    print("the cluster has shrunk below its initial size, and has grown again")


def main(programs: str, thalweg: str, folder: str) -> None:
    kubelet = start_kubernetes(programs, thalweg, folder)
    check_health_script(kubelet.api.folder)
    check_values(kubelet.api)
    check_upgrades(kubelet.api)
    login = prepare(kubelet.api)
    grow_and_shrink(Release(kubelet, "one"))
    release = Release(kubelet, "many")
    run_secured(release, login)
    replace_listed_node(release)
    change_password(release, login["sasl.password"])
    release.uninstall()
    run_as_dependency(kubelet)


if __name__ == "__main__":
    machines.alone()
    main(*sys.argv[1:])
