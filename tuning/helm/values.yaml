# The values of Thalweg's chart. Below, NAME is the name of the release.
#
# Changes  adds a StatefulSet with one volume per node, and its Services, settings and policies.
# Why      for one node or many; ../kubernetes.yaml is a fixed cluster of three without Helm.
# Undo     helm uninstall NAME. It keeps the volumes, the Secret NAME-peers and the ConfigMap
#          NAME-cluster, with which a later `helm install NAME` starts the same cluster again.
# Gained   nothing in speed. `tests/run helm` installs the chart on an API server, and replays its
#          pods in namespaces. No pod was run under Kubernetes.

# To start over with other nodes or storage, if the first start has failed. THIS DELETES ALL DATA:
#   1. helm uninstall NAME
#   2. kubectl delete pvc -l app.kubernetes.io/name=thalweg,app.kubernetes.io/instance=NAME
#   3. Install again. If you set initialNodes, make it equal to nodes.

# No image is published. Build tuning/Dockerfile, and push it to your registry.
image:
  repository: thalweg
  # Empty means the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # The names of Secrets with the login of the registry.
  pullSecrets: []

# The number of nodes. The pod NAME-N is node N, counted from 1. Two nodes tolerate no failure.
#
# To scale up, raise the number. No running pod restarts. After growing from one or two nodes, run
# `thalweg topic replicate TOPIC` for each topic of `thalweg topic list`.
#
# To scale down, for example from 4 to 3:
#   1. kubectl exec NAME-1 -- thalweg cluster remove-node 4
#   2. helm upgrade NAME tuning/helm --reuse-values --set nodes=3 --set 'removedNodes={4}'
#   3. kubectl delete pvc data-NAME-4
# Step 1 refuses if a topic, such as __consumer_offsets, has more replicas than nodes will remain.
# Lower their number with `thalweg topic replicate TOPIC --replicas N`.
# `kubectl scale` and `helm rollback` bypass the chart's checks, so never resize with them. Do not
# scale up with --atomic or --rollback-on-failure either: a new pod is not ready while replicas
# move, and a rollback after Helm's timeout would stop a node that has records.
nodes: 3

# Confirms that `cluster remove-node` has finished for these nodes, because the chart cannot tell a
# removed node from one that is down. To scale up again, add --set-json 'removedNodes=[]'.
removedNodes: []

# Required by tools that render the chart without access to the cluster, such as `helm template` and
# Argo CD. With them, set peerSecret too, and note that scaling down is not checked. This is the
# number of nodes that formed the cluster, which later nodes join, so in a new cluster it equals
# `nodes`. Never raise it, and lower it only with `nodes`. With 0, Helm remembers the number in the
# ConfigMap NAME-cluster.
initialNodes: 0

# The threads of each broker. Request as many CPUs.
cores: 2

# The cache takes up to 40 % of the memory limit.
resources:
  requests:
    cpu: 2
    memory: 4Gi
  limits:
    cpu: 2
    memory: 4Gi

# Each node's volume. Enlarge a volume by editing its claim, data-NAME-N. To change these values for
# new volumes, run `kubectl delete statefulset NAME --cascade=orphan` before the upgrade.
storage:
  size: 100Gi
  # Empty means the default storage class.
  className: ""

# Further broker keys of src/docs/config-keys.md, such as `log.retention.ms: 3d`. A change restarts
# the pods one at a time, and an unknown key stops the first of them.
config: {}

racks:
  # Spreads the pods over the zones, and sets broker.rack to the label topology.kubernetes.io/zone
  # of each pod's machine. Kubernetes copies that label to the pod from 1.35 on, and in 1.34 with
  # the feature gate PodTopologyLabelsAdmission. A pod without the label refuses to start.
  fromZones: false

# A Secret whose key `secret` authenticates the nodes to each other and encrypts their links.
# If this is empty, the chart creates NAME-peers once, and keeps it in upgrades. To make your own:
#   openssl rand -hex 32 | kubectl create secret generic SECRET --from-file=secret=/dev/stdin
peerSecret: ""

# A rolling update cannot turn TLS or logins on or off. To do so later, uninstall the chart, which
# keeps the data, and install it again.
tls:
  # A Secret with tls.crt, tls.key and ca.crt in PEM, as cert-manager writes it. The certificate
  # must name *.NAME.NAMESPACE.svc.cluster.local, the name with which clients bootstrap, and the
  # external hosts. A renewed certificate needs no restart.
  secret: ""

auth:
  # A Secret whose key users.properties has a line USER=PASSWORD for each user. Clients must then
  # log in with SCRAM, or with PLAIN over TLS, and are denied whatever no ACL allows. The cluster
  # stores these users once; later ones come from `thalweg user add`. Write each backslash in a
  # password twice.
  secret: ""
  # The super user, who must be in that file. The startup probe and `kubectl exec NAME-1 -- thalweg`
  # log in as this user, so update the Secret whenever you change this user's password.
  admin: admin

# Access from outside of Kubernetes, through one Service for each broker, NAME-N-external.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # The host that each broker advertises, in which {node} stands for the node's id, such as
  # broker-{node}.example.org. Point these names at the load balancers. With NodePort, empty means
  # the IPv4 address of the pod's machine.
  host: ""
  # The port of the load balancers.
  port: 9094
  # With NodePort, node 1 gets this port, node 2 the next one, and so on.
  firstNodePort: 31091
  # The annotations of each Service. {node} is replaced in their values too.
  annotations: {}
  # The networks that the load balancers admit. Empty means all.
  sourceRanges: []
  # Allows outside access without TLS or without logins.
  allowInsecure: false

# Has no effect unless the network plugin enforces it. The external port is open to all sources.
networkPolicy:
  enabled: true
  # Who may reach port 9092, as in the `from` of a NetworkPolicy.
  clientsFrom:
    - podSelector:
        matchLabels:
          thalweg-client: "true"
  # Who may read the metrics on port 9644, which need no login. For example:
  #   - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
  metricsFrom: []

# Lets the draining of machines evict only one pod at a time. A cluster of one or two nodes may be
# unavailable meanwhile.
disruptionBudget:
  enabled: true

# Needs the Prometheus Operator, and Prometheus in networkPolicy.metricsFrom.
serviceMonitor:
  enabled: false
  interval: 30s
  # The labels by which your Prometheus selects ServiceMonitors.
  labels: {}

# The container runtime's default seccomp profile blocks io_uring, so the broker uses its slower
# driver. Before you enable this, copy tuning/seccomp.json to /var/lib/kubelet/seccomp/thalweg.json
# on each machine, and set LimitMEMLOCK=2G in the runtime's systemd unit. A broker that cannot use
# io_uring then refuses to start.
ioUring:
  enabled: false
  seccompProfile: thalweg.json

# Turn this off only for a trial on fewer machines than nodes.
onePodPerMachine: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
clusterDomain: cluster.local
