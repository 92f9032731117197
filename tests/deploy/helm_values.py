"""Checks the chart's handling of values, for which no broker has to run."""

from api_server import CHART, ApiServer, Object
from harness import wait_for

OUTSIDE = {"enabled": True, "allowInsecure": True}
NODE_PORTS = OUTSIDE | {"type": "NodePort"}
TOPIC: Object = {"name": "a", "partitions": 6, "replicas": 3}
BUCKET: Object = {"url": "s3://records/prod"}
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
    ({"config": {"log": {"retention": {"ms": 1}}}}, "escape its dots"),
    ({"config": {"log.flush.interval.messages": 2**63 - 1}}, "Put it in quotes"),
    ({"image": {"repository": "registry.test/thalweg:7"}}, "Move that to image.tag"),
    ({"image": {"tag": "sha256:abcd"}}, "TAG@sha256:DIGEST"),
    ({"auth": {"secret": "a"}, "config": {"sasl.enabled.mechanisms": "PLAIN"}}, "SCRAM-SHA-512"),
    ({"tls": {"secret": "a"}, "config": {"ssl.client.auth": "required"}}, "has no certificate"),
    ({"auth": {"secret": "a", "disabled": True}}, "auth.disabled contradicts"),
    ({"tls": {"secret": "a", "disabled": True}}, "tls.disabled contradicts"),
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
    ({"serviceMonitor": {"enabled": True}, "networkPolicy": {"enabled": False},
      "auth": {"secret": "a"}}, "networkPolicy.metricsFrom"),
    ({"fullnameOverride": "a.b"}, "becomes a host name"),
    ({"podLabels": {"app.kubernetes.io/name": "a"}}, "is managed by the chart"),
    ({"extraEnv": [{"name": "NODE_ID", "value": "7"}]}, "NODE_ID is managed by the chart"),
    ({"extraVolumes": [{"name": "data", "emptyDir": {}}]}, "is taken by the chart"),
    ({"auth": {"superUsers": ["a;User:b"]}}, "/auth/superUsers"),
    ({"external": NODE_PORTS | {"tlsSecret": "a"}}, "external.tlsSecret needs tls.secret"),
    ({"maintenance": {"nodes": [4]}}, "maintenance.nodes has node 4"),
    ({"joinNode": 4}, "joinNode is greater than nodes"),
    ({"terminationGracePeriodSeconds": 10}, "/terminationGracePeriodSeconds"),
    ({"topics": [TOPIC | {"name": "a:b"}]}, "/topics/0/name"),
    ({"topics": [TOPIC | {"config": {"retention.ms": "1,b:1:1"}}]}, "/topics/0/config"),
    ({"topics": [TOPIC | {"config": {"retention.ms": 2**63 - 1}}]}, "Put it in quotes"),
    ({"topics": [TOPIC | {"replicas": 4}]}, "more replicas than there are nodes"),
    ({"topics": [TOPIC, TOPIC]}, "declared twice"),
    ({"topics": [TOPIC], "config": {"create.topics": "b:1:1"}}, "Set only one of them"),
    ({"tieredStorage": {"url": "file:///data/tier"}}, "/tieredStorage/url"),
    ({"tieredStorage": {"url": "s3://id:secret@records"}}, "/tieredStorage/url"),
    ({"tieredStorage": {"secret": "a"}}, "without tieredStorage.url"),
    ({"tieredStorage": BUCKET | {"options": {"region": "a\nnode.id=7"}}}, "/options/region"),
    ({"tieredStorage": BUCKET | {"options": {"secret_access_key": "a"}}}, "in a ConfigMap"),
    ({"config": {"remote.log.storage.option.token": "a"}}, "See tieredStorage in values.yaml"),
]
#: The values that no replayed cluster has.
OTHER: Object = {
    "image": {"repository": "registry.test:5000/thalweg", "tag": "7", "pullSecrets": ["login"]},
    "nodes": 5, "initialNodes": 3, "peerSecret": "mine", "storage": {"className": "fast"},
    "external": OUTSIDE | {"host": "b{node}.test", "port": 443, "sourceRanges": ["10.0.0.0/8"]},
    "networkPolicy": {"enabled": False}, "disruptionBudget": {"enabled": False},
    "onePodPerMachine": False, "nodeSelector": {"disk": "nvme"}, "priorityClassName": "high",
    "tolerations": [{"key": "brokers", "operator": "Exists"}], "podAnnotations": {"team": "logs"},
    "clusterDomain": "inner.test", "enabled": True, "tls": {"secret": "a"},
    "fullnameOverride": "{{ .Release.Name }}", "platformAssignsUser": True,
    "serviceAccount": {"name": "existing"}, "terminationGracePeriodSeconds": 600,
    "topics": [TOPIC, TOPIC | {"name": "b", "config": {"retention.bytes": 2**40, "x": "y"}}],
    "config": {"log.flush.interval.messages": str(2**63 - 1), "log.retention.bytes": 2**50,
               "console": False, "auto.create.topics.enable": False,
               "ssl.client.auth": "required", "listener.name.internal.ssl.client.auth": "none"}}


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
                 '{"disk":"nvme"}', '"high"', '"brokers"', "other-3.other.default.svc.inner.test",
                 f"messages={2**63 - 1}\n", f"bytes={2**50}\n", "console=off\n", "enable=false\n",
                 'serviceAccountName: "existing"', "terminationGracePeriodSeconds: 600",
                 f"create.topics=a:6:3,b:6:3:retention.bytes={2**40}:x=y\n"):
        assert text in rendered, text
    for text in ("kind: Secret", "NetworkPolicy", "PodDisruptionBudget", "podAntiAffinity",
                 "kind: ServiceAccount", "runAsUser", "runAsGroup", "fsGroup:"):
        assert text not in rendered, text
    with_login = api.must(template, {"auth": {"secret": "a"}})
    assert "--metrics-login" in with_login and "HTTPS" not in with_login
    rendered_by_default = api.must(template)
    opened = api.must(template, {"auth": {"disabled": True}, "tls": {"disabled": True}})
    for key in ("ssl.certificate.location", "sasl.enabled.mechanisms", "authorizer.class.name"):
        assert f" {key}=\n" in opened and key not in rendered_by_default, key
    check_tiered_storage(api, template)
    apply_rendered(api)
    print("the chart passes the linter, and refuses bad values")


def check_tiered_storage(api: ApiServer, template: str) -> None:
    """The credentials come from a Secret, or from an annotated service account."""
    def render(values: Object) -> str:
        file = api.folder / "tiered.yaml"
        file.write_text(api.must(template, values))
        api.must(f"kubectl apply --dry-run=server --validate=strict -f {file}")
        return " ".join(file.read_text().split())

    options = {"region": "eu-west-1", "allow_http": True}
    with_secret = render({"tieredStorage": BUCKET | {"options": options, "secret": "bucket"}})
    account = {"create": True, "automount": True, "annotations": {"cloud.test/role": "writer"}}
    with_account = render({"tieredStorage": BUCKET | {"metadataCredentials": True},
                           "serviceAccount": account})

    for text in ("remote.log.storage.url=s3://records/prod ", "storage.option.region=eu-west-1 ",
                 "storage.option.allow_http=true ", 'envFrom: - secretRef: name: "bucket"'):
        assert text in with_secret, text
    for text in ("metadata.credentials.enable=true ", "cloud.test/role: writer",
                 'serviceAccountName: "other"', "automountServiceAccountToken: true"):
        assert text in with_account and text not in with_secret, text
    assert "envFrom" not in with_account
    assert "remote.log" not in render({"tieredStorage": None})


def apply_rendered(api: ApiServer) -> None:
    """The objects are in the namespace of their host names, and the peer secret cannot change."""
    template = f"helm template rendered {CHART} -n rendered --kube-version 1.31.0 --values -"
    file = api.folder / "rendered.yaml"
    api.create("Namespace", "rendered")
    file.write_text(api.must(template, {"external": OUTSIDE | {"host": "b{node}.test"}}))
    namespaces = api.must(f"kubectl apply -f {file} -o jsonpath={{.items[*].metadata.namespace}}")
    assert set(namespaces.split()) == {"rendered"}, namespaces
    file.write_text(api.must(template))
    api.refuses(f"kubectl apply -f {file}", "field is immutable")


def check_upgrades(api: ApiServer) -> None:
    """Corrects the values of a release whose pods never start."""
    def get(kinds: str, path: str) -> list[str]:
        return api.must(f"kubectl -n trial get {kinds} -o jsonpath={{{path}}}").split()

    install = f"helm install trial {CHART} -n trial"
    upgrade = f"helm upgrade trial {CHART} -n trial --reuse-values"
    selector = "-l app.kubernetes.io/name=thalweg,app.kubernetes.io/instance=trial"
    api.create("Namespace", "trial")
    api.create("Secret", "users", metadata={"namespace": "trial"},
               stringData={"users.properties": "#admin=a\nadmin2=admin \n"})
    api.refuses(f"{install} --set auth.secret=users", "a line admin=PASSWORD")
    assert selector in api.must(f"{install} --set nodes=2")
    api.must(f"{upgrade} --set resources.limits.cpu=null")
    api.refuses(f"{upgrade} --set nodes=3 --set resources.limits.memory=1Gi", "memory limit")
    api.must(f"{upgrade} --set image.tag=right")
    assert get("statefulset trial", "..limits") == ['{"memory":"4Gi"}']
    wait_for("the update begins", lambda: "thalweg:right" in get("pods", "..image"), poll_s=0.5)
    api.must(f"kubectl -n trial delete pods {selector}")
    wait_for("new pods", lambda: get("pods", "..image") == ["thalweg:right"] * 2, poll_s=0.5)

    pods = get("pods", ".items[*].metadata.uid")
    orphan = "kubectl -n trial delete statefulset trial --cascade=orphan"
    api.refuses(f"{upgrade} --set storage.size=1Ti", orphan)
    api.must(orphan)
    api.must(f"{upgrade} --set storage.size=1Ti --set nodes=3")
    wait_for("a larger volume", lambda: get("pvc", "..storage") == ["100Gi", "100Gi", "1Ti"],
             poll_s=0.5)
    assert get("pods", ".items[*].metadata.uid")[:2] == pods

    api.refuses(f"{upgrade} --set nodes=1", "kubectl -n trial exec trial-1")
    api.must("helm uninstall trial -n trial")
    api.refuses(f"{install} --set nodes=1", "To start over")
    api.must(f"kubectl -n trial delete pvc {selector}")
    api.must(f"{install} --set nodes=1")
    print("failed installations and upgrades can be corrected")

    # A pending pod can always be evicted, so this one runs without being ready.
    wait_for("one pod", lambda: get("pods", ".items[*].metadata.name") == ["trial-1"], poll_s=0.5)
    api.must('kubectl -n trial patch pod trial-1 --subresource status '
             """-p '{"status":{"phase":"Running"}}'""")
    api.must("kubectl create --raw /api/v1/namespaces/trial/pods/trial-1/eviction -f -",
             {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "trial-1"}})
    print("a single node that is not ready can be evicted")
