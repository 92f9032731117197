"""Installs the chart below a parent from `helm create`, with the values that adapt it."""

import shutil
from pathlib import Path

from api_server import CHART, ApiServer, Object
from confluent_kafka.admin import AdminClient
from harness import wait_for
from helm_release import Release, small
from helm_values import NODE_PORTS
from kubelet import Kubelet

IPV6_MACHINE = "fd00::fe"
TOPICS = [{"name": "orders", "partitions": 6, "replicas": 1},
          {"name": "state", "partitions": 1, "replicas": 1,
           "config": {"cleanup.policy": "compact,delete", "retention.ms": 3_600_000}}]
#: Helm reads `off` as false. The two references resolve only if the pod has what they name.
CONFIG = {"zero.copy.send": False, "config.providers": "env,file",
          "config.providers.env.class":
              "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
          "config.providers.file.class":
              "org.apache.kafka.common.config.provider.FileConfigProvider",
          "log.retention.ms": "${env:RETENTION}",
          "message.max.bytes": "${file:/etc/extra/limits:batch}"}
VALUES = small(
    CONFIG, nodes=1, nameOverride="log", topics=TOPICS, external=NODE_PORTS,
    commonLabels={"team": "shop", "tier": "data"}, podLabels={"tier": "broker"},
    serviceAccount={"create": True, "annotations": {"role": "broker"}},
    podSecurityContext={"supplementalGroups": [7]},
    securityContext={"capabilities": {"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]}},
    extraEnv=[{"name": "RETENTION", "value": "123456789"}],
    extraVolumes=[{"name": "extra", "secret": {"secretName": "extra"}}],
    extraVolumeMounts=[{"name": "extra", "mountPath": "/etc/extra", "readOnly": True}])


def create_parent(api: ApiServer) -> Path:
    parent = api.folder / "shop"
    api.must(f"helm create {parent}")
    shutil.copytree(CHART, parent / "charts/thalweg")
    return parent


def check_objects(release: Release) -> None:
    objects = release.api.objects("services,serviceaccounts,configmaps,secrets,statefulsets,"
                                  "networkpolicies,poddisruptionbudgets")
    selected = {name: [it.name for it in release.kubelet.selected(objects[f"Service/{name}"])]
                for name in ("shop", "shop-log")}
    assert selected == {"shop": [], "shop-log": ["shop-log-1"]}
    ours = [it["metadata"] for it in objects.values() if "shop-log" in it["metadata"]["name"]]
    assert len(ours) == 9 and all(it["labels"]["team"] == "shop" for it in ours), ours
    assert objects["ServiceAccount/shop-log"]["metadata"]["annotations"]["role"] == "broker"

    pod = release.pod(1)
    labels, spec = pod.object["metadata"]["labels"], pod.object["spec"]
    assert (labels["team"], labels["tier"]) == ("shop", "broker")
    assert spec["serviceAccountName"] == "shop-log"
    assert spec["securityContext"]["supplementalGroups"] == [7]
    assert pod.spec["securityContext"]["capabilities"]["add"] == ["NET_BIND_SERVICE"]
    assert {it["name"]: it["port"] for it in objects["Service/shop-log"]["spec"]["ports"]} == {
        "clients": 9092, "peers": 9192, "metrics": 9644}


def check_broker(release: Release) -> None:
    settings = release.thalweg("config describe --broker-id 1000 --all")
    assert "123456789" in settings and "765432" in settings, settings
    address = release.container(1).address
    client = AdminClient({"bootstrap.servers": f"{address}:9094", "log_level": 0})
    [broker] = client.list_topics(None, 60).brokers.values()
    assert (str(broker.host), broker.port) == (IPV6_MACHINE, 31091)


def partition_counts(release: Release) -> dict[str, int]:
    client = AdminClient({"bootstrap.servers": release.bootstrap, "log_level": 0})
    topics = client.list_topics(None, 60).topics.items()
    return {name: len(it.partitions) for name, it in topics if not name.startswith("__")}


def run_as_dependency(kubelet: Kubelet) -> None:
    api, release = kubelet.api, Release(kubelet, "shop-log")
    release.release, parent = "shop", create_parent(api)
    api.create("Secret", "extra", stringData={"limits": "batch=765432\n"})
    api.refuses(f"helm install shop {parent}", "Set thalweg.nameOverride")
    api.must(f"helm template shop {parent} --kube-version 1.34.0 "
             "--set thalweg.fullnameOverride=shop")
    kubelet.machine_address = IPV6_MACHINE
    release.install({"thalweg": VALUES}, parent)
    check_objects(release)
    check_broker(release)
    print("the chart runs as an adapted dependency, on an IPv6 machine")

    wait_for("the topics", lambda: partition_counts(release) == {"orders": 6, "state": 1})
    configs = release.thalweg("config describe --topic state")
    assert "compact,delete" in configs and "3600000" in configs, configs
    upgrade = f"helm upgrade shop {parent} --values -"
    api.refuses(upgrade, "cannot be renamed", {"thalweg": VALUES | {"nameOverride": "other"}})
    changed: list[Object] = [{"name": name, "partitions": 2, "replicas": 1}
                             for name in ("orders", "later")]
    api.must(upgrade, {"thalweg": VALUES | {"topics": changed}})
    release.wait_until_ready()
    wait_for("the new topic", lambda: "later" in partition_counts(release))
    assert partition_counts(release) == {"orders": 6, "state": 1, "later": 2}
    release.uninstall()
    print("declared topics are created, and existing ones are not changed")
