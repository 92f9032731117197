# The values of Thalweg's chart. NAME is the name of the release, unless you override it below.
# src/docs/kubernetes.md has the procedures.
#
# Changes  adds a StatefulSet with one volume per node, and its Services, settings and policies.
# Why      for one node or many; ../kubernetes.yaml is a fixed cluster of three without Helm.
# Undo     helm uninstall NAME. It keeps the volumes, the Secret NAME-peers and the ConfigMap
#          NAME-cluster, with which a later `helm install NAME` starts the same cluster again.
# Gained   nothing in speed. The tests install the chart on an API server with the StatefulSet
#          controller, and run its pods in namespaces. No pod was run by a kubelet.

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

# These name the objects RELEASE-nameOverride, or fullnameOverride, which may be a template. In a
# parent chart one of them is required, so that the names differ from the parent's. NAME cannot
# change later, because the volumes have it.
nameOverride: ""
fullnameOverride: ""

# The number of nodes. The pod NAME-N is node N, counted from 1. Two nodes tolerate no failure.
# Before you change it, read "Scale" in src/docs/kubernetes.md.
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

# How long the broker of a deleted pod may keep running while another node is down: 30 days. After
# that it is stopped, even if the cluster then loses its quorum.
terminationGracePeriodSeconds: 2592000

# Helm refuses an upgrade that would delete a ready pod while another is not ready. Set this if the
# upgrade is the repair, and then delete the pod that is not ready, which gives it the new values.
updateWithUnreadyPods: false

# A pod in maintenance has its volume at /data and starts no broker, so that `kubectl exec` can run
# `thalweg cluster recover`, `inspect` and `doctor`. A running broker stops only when you delete its
# pod. After you disable this, the brokers start as soon as the kubelet has updated the pods' files.
maintenance:
  enabled: false
  # Empty means all nodes.
  nodes: []

# The node through which pods with an empty volume join. With 0, the nodes that formed the cluster
# find each other, and later ones join node 1. Set this to the survivor when you recover a cluster.
joinNode: 0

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

# The bucket to which topics with remote.storage.enable=true move their old records. See
# src/docs/tiered-storage.md. A change restarts the pods one at a time.
tieredStorage:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. Empty means no tiered storage.
  url: ""
  # The keys remote.log.storage.option.NAME that are no secrets, such as `region: eu-west-1`.
  options: {}
  # A Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID and
  # AWS_SECRET_ACCESS_KEY. A broker reads it when it starts. For the cloud's workload identity,
  # leave this empty, and set serviceAccount.create and serviceAccount.annotations. Azure's also
  # needs `azure.workload.identity/use: "true"` in podLabels.
  secret: ""
  # Lets the brokers ask the metadata service for credentials, as on GKE, with EKS Pod Identity or
  # with an instance role.
  metadataCredentials: false

# Further broker keys of src/docs/config-keys.md, such as `log.retention.ms: 3d`. A change restarts
# the pods one at a time. An unknown key stops the first of them, and so does the removal of a
# default that keeps records: see "Defaults that delete records" in src/docs/configuration.md.
config: {}

# Topics that the brokers create when they start. An existing topic is never changed or deleted, and
# a deleted one returns while it is listed. A change of this list restarts the pods one at a time,
# and a bad config stops the first of them.
#   - {name: orders, partitions: 6, replicas: 3}
#   - {name: state, partitions: 1, replicas: 3, config: {cleanup.policy: compact}}
topics: []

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
  # external hosts unless external.tlsSecret is set. A renewed certificate needs no restart.
  secret: ""
  # Confirms that a cluster which had TLS shall run without it. An empty `secret` alone is refused.
  disabled: false

auth:
  # A Secret whose key users.properties has a line USER=PASSWORD for each user. Clients must then
  # log in with SCRAM, or with PLAIN over TLS, and are denied whatever no ACL allows. The cluster
  # stores these users once; later ones come from `thalweg user add`. Write each backslash in a
  # password twice.
  secret: ""
  # Confirms that a cluster which had logins shall give every client full access. An empty `secret`
  # alone is refused.
  disabled: false
  # The super user, who must be in that file. The startup probe, the preStop hook and
  # `kubectl exec NAME-1 -- thalweg` log in as this user, so change this user's password in
  # the cluster first, and then in the Secret.
  admin: admin
  # Further users to whom no ACL applies, such as that of a mirror. They need `secret`.
  superUsers: []

# Access from outside of Kubernetes, through one Service for each broker, NAME-N-external.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # The host that each broker advertises, in which {node} stands for the node's id, such as
  # broker-{node}.example.org. Point these names at the load balancers. With NodePort, empty means
  # the primary address of the pod's machine.
  host: ""
  # The port of the load balancers.
  port: 9094
  # With NodePort, node 1 gets this port, node 2 the next one, and so on.
  firstNodePort: 31091
  # The annotations of each Service. {node} is replaced in their values too.
  annotations: {}
  # The networks that the load balancers admit. Empty means all.
  sourceRanges: []
  # A Secret with tls.crt and tls.key for the external hosts, such as one from a public CA. Empty
  # means tls.secret.
  tlsSecret: ""
  # Allows outside access without TLS or without logins.
  allowInsecure: false

# Has no effect unless the network plugin enforces it. The external port is open to all sources.
networkPolicy:
  enabled: true
  # Who may reach port 9092, as in the `from` of a NetworkPolicy. A podSelector alone matches only
  # pods of this namespace. Add `namespaceSelector: {}` beside it for those of all namespaces.
  clientsFrom:
    - podSelector:
        matchLabels:
          thalweg-client: "true"
  # Who may read the metrics on port 9644 without a login. While this is empty, auth.secret makes
  # them need one, as a user with Describe on the cluster, and over HTTPS with tls.secret. Example:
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
podLabels: {}
# Labels of the pods and of all the chart's objects. The volumes' claims do not get them.
commonLabels: {}
clusterDomain: cluster.local

# The broker does not use the API of Kubernetes, but policies, meshes and the credentials of
# tieredStorage may need an account.
serviceAccount:
  create: false
  # Empty means NAME if the account is created, and otherwise the namespace's default account.
  name: ""
  annotations: {}
  # Mounts the account's token in the pods.
  automount: false

# The pods meet the Pod Security Standard "restricted", with 1000 as user, group and fsGroup. This
# leaves out those three ids, as OpenShift's default policy requires.
platformAssignsUser: false
# Each key of these two replaces that key in the security context of the pod, or of its container.
podSecurityContext: {}
securityContext: {}

# Further entries of the container's `env` and `volumeMounts`, and of the pod's `volumes`, such as a
# private CA or the password of a schema registry. `KAFKA_*` variables are not read: use `config` and
# `topics`.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
