"""Checks the chart's handling of values, for which no broker has to run."""

from api_server import CHART, ApiServer, Object

OUTSIDE = {"enabled": True, "allowInsecure": True}
NODE_PORTS = OUTSIDE | {"type": "NodePort"}
#: Values, and a part of the message that refuses them.
REFUSED: list[tuple[Object, str]] = [
    ({"replicas": 3}, "'replicas' not allowed"),
    ({"tls": {"enabled": True}}, "'enabled' not allowed"),
    ({"nodes": 0}, "/nodes"),
    ({"storage": {"size": "100GB"}}, "/storage/size"),
    ({"resources": {"limits": {"memory": "4 GB"}}}, "/resources/limits/memory"),
    ({"external": {"host": "a.test:9094"}}, "/external/host"),
    ({"config": {"num.partitions": "1\nnode.id=7"}}, "/config/num.partitions"),
    ({"config": {"data-dir": "/other"}}, "data-dir is managed by the chart"),
    ({"config": {"default.replication.factor": 4}}, "greater than nodes"),
    ({"initialNodes": 4}, "initialNodes is greater than nodes"),
    ({"removedNodes": [2]}, "Only the highest nodes"),
    ({"external": {"enabled": True}, "tls": {"secret": "a"}}, "needs tls.secret and auth.secret"),
    ({"external": OUTSIDE | {"host": "a.test"}}, "each load balancer its own name"),
    ({"external": NODE_PORTS | {"firstNodePort": 65534}}, "a port for each node"),
    ({"external": NODE_PORTS | {"sourceRanges": ["10.0.0.0/8"]}}, "no effect with NodePort"),
    ({"racks": {"fromZones": True}}, "needs Kubernetes 1.35"),
    ({"serviceMonitor": {"enabled": True}}, "networkPolicy.metricsFrom"),
    ({"serviceMonitor": {"enabled": True}, "networkPolicy": {"enabled": False}},
     "needs the Prometheus Operator"),
]
#: The values that no replayed cluster has.
OTHER: Object = {
    "image": {"repository": "registry.test:5000/thalweg", "tag": "7", "pullSecrets": ["login"]},
    "nodes": 5, "initialNodes": 3, "peerSecret": "mine", "storage": {"className": "fast"},
    "external": OUTSIDE | {"host": "b{node}.test", "port": 443, "sourceRanges": ["10.0.0.0/8"]},
    "networkPolicy": {"enabled": False}, "disruptionBudget": {"enabled": False},
    "onePodPerMachine": False, "nodeSelector": {"disk": "nvme"}, "priorityClassName": "high",
    "tolerations": [{"key": "brokers", "operator": "Exists"}], "podAnnotations": {"team": "logs"},
    "clusterDomain": "inner.test"}


def check_values(api: ApiServer) -> None:
    template = f"helm template other {CHART} --kube-version 1.31.0 --values -"
    for values in {}, OTHER:
        api.must(f"helm lint --strict {CHART} --kube-version 1.31.0 --values -", values)
    for values, message in REFUSED:
        api.refuses(template, message, values)
    api.refuses(template.replace("other", "a.b"), "becomes a host name")
    api.refuses(f"{template} --is-upgrade", "was not found", {"peerSecret": "mine"})
    api.refuses(f"{template} --is-upgrade", "The Secret other-peers", {"initialNodes": 3})

    rendered = api.must(f"{template} --is-upgrade", OTHER)
    file = api.folder / "other.yaml"
    file.write_text(rendered)
    api.must(f"kubectl apply --dry-run=server --validate=strict -f {file}")
    for text in ("registry.test:5000/thalweg:7", 'name: "login"', 'secretName: "mine"', "port: 443",
                 'initialNodes: "3"', 'storageClassName: "fast"', '["10.0.0.0/8"]', "team: logs",
                 '{"disk":"nvme"}', '"high"', '"brokers"', "other-3.other.default.svc.inner.test"):
        assert text in rendered, text
    for text in "kind: Secret", "NetworkPolicy", "PodDisruptionBudget", "podAntiAffinity":
        assert text not in rendered, text
    print("the chart passes the linter, and refuses bad values")
