# Three nodes on three machines of Kubernetes 1.31 or newer. Build the image (tuning/Dockerfile),
# push it to your registry, and write its name at `image` below. Then, in any namespace:
#
#   openssl rand -hex 32 | kubectl create secret generic thalweg-peers --from-file=secret=/dev/stdin
#   kubectl apply -f tuning/kubernetes.yaml
#
# Clients in pods with the label thalweg-client=true use thalweg:9092.
#
# Changes  adds a headless Service, a NetworkPolicy, a PodDisruptionBudget, a ConfigMap, and a
#          StatefulSet with three volumes of the default storage class.
# Why      the NetworkPolicy, because clients and metrics are not authenticated. It has no effect
#          unless the network plugin enforces it; see src/docs/kubernetes.md.
# Undo     kubectl delete -f tuning/kubernetes.yaml, which keeps the secret and the volumes
# Gained   nothing in speed. The tests apply this file to an API server with the StatefulSet
#          controller, and run its pods in namespaces. No pod was run by a kubelet.
apiVersion: v1
kind: Service
metadata:
  name: thalweg
spec:
  clusterIP: None
  # The nodes must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: thalweg
  ports:
    - name: clients
      port: 9092
    - name: peers
      port: 9192
    - name: metrics
      port: 9644
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: thalweg
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: thalweg
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: thalweg
      ports:
        - port: 9092
        - port: 9192
    # Add Prometheus here, for port 9644. The kubelet's probes need no rule.
    - from:
        - podSelector:
            matchLabels:
              thalweg-client: "true"
      ports:
        - port: 9092
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: thalweg
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: thalweg
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: thalweg
spec:
  serviceName: thalweg
  # Must match --peers. Do not scale down.
  replicas: 3
  # The pod thalweg-N is node N.
  ordinals:
    start: 1
  # With OrderedReady, no pod would be created while a lower one is not ready, and a node is not
  # ready without a majority. The preStop hook makes updates safe; see health.sh below.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: thalweg
  template:
    metadata:
      labels:
        app.kubernetes.io/name: thalweg
    spec:
      # 30 days, for which the preStop hook may wait. The broker exits within 25 s of SIGTERM.
      terminationGracePeriodSeconds: 2592000
      automountServiceAccountToken: false
      enableServiceLinks: false
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: thalweg
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        # This profile blocks io_uring, so the broker uses its slower driver. For full speed, copy
        # tuning/seccomp.json to /var/lib/kubelet/seccomp/thalweg.json on each machine, and write
        # `type: Localhost` and `localhostProfile: thalweg.json`.
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: thalweg
          image: thalweg
          imagePullPolicy: IfNotPresent
          env:
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            # Change cluster.local if your cluster has another domain. A node binds its peer port
            # by name. Only the full name is in the pod's /etc/hosts; DNS may have the old address.
            - name: DOMAIN
              value: thalweg.$(NAMESPACE).svc.cluster.local
          command: [thalweg, serve]
          args:
            - --node-id=$(NODE_ID)
            - --peers=thalweg-1.$(DOMAIN):9192,thalweg-2.$(DOMAIN):9192,thalweg-3.$(DOMAIN):9192
            - --peer-secret-file=/etc/thalweg/peers/secret
            - --listen=0.0.0.0:9092
            - --advertise=$(POD).$(DOMAIN):9092
            - --data-dir=/data
            - --allow-buffered
            # As many as `cpu` below.
            - --cores=2
            # The kubelet sends its probes to the pod's address.
            - --metrics=0.0.0.0:9644
            - --metrics-allow-remote
          ports:
            - name: clients
              containerPort: 9092
            - name: peers
              containerPort: 9192
            - name: metrics
              containerPort: 9644
          lifecycle:
            preStop:
              exec:
                command: [sh, /etc/thalweg/config/health.sh, wait-to-stop]
          # /readyz passes while a node still catches up, so this probe waits for its replicas. The
          # node serves meanwhile, and a restart would not help: hence the threshold.
          startupProbe:
            exec:
              command: [sh, /etc/thalweg/config/health.sh, started]
            periodSeconds: 5
            timeoutSeconds: 60
            failureThreshold: 1000000
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            # A stalled broker must not get the grace period of the pod.
            terminationGracePeriodSeconds: 30
          # The cache takes 40 % of the memory limit.
          resources:
            requests:
              cpu: 2
              memory: 4Gi
            limits:
              cpu: 2
              memory: 4Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
            - name: peers
              mountPath: /etc/thalweg/peers
              readOnly: true
            - name: config
              mountPath: /etc/thalweg/config
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: thalweg-config
        - name: peers
          secret:
            secretName: thalweg-peers
            # 0440
            defaultMode: 288
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 100Gi
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: thalweg-config
data:
  # The same as helm/files/health.sh.
  health.sh: |
    #!/bin/sh
    # The startup probe (`health.sh started`) and preStop hook (`health.sh wait-to-stop`) of a pod.
    #
    # The StatefulSet controller deletes the next pod of an update although another pod is down
    # (kubernetes/kubernetes#96218), and it learns of a failed machine only after most of a minute.
    # So the hook asks the cluster, and the broker of a deleted pod serves until it is safe to stop.
    set -u

    # Longer than the election of a controller takes.
    OUTAGE_SECONDS=30
    # Longer than one lost DNS response can make the Service look deleted.
    UNINSTALL_SECONDS=5
    # Lets the hooks of pods that are deleted together all see the healthy cluster. Otherwise the
    # later ones would wait for the first, which never returns if the StatefulSet is deleted.
    STOP_DELAY_SECONDS=2

    # Prints the state of the cluster as one word:
    #
    #   healthy        `cluster status --check` passes
    #   refused        the broker refuses this script's login or TLS settings, or hides topics
    #   outage         this broker does not answer, or there is no controller
    #   full           a disk is full, all nodes are up, and the others are in sync or writes fail
    #   own-replicas   only this node is degraded, for example because it is catching up
    #   own-store      all replicas are in sync, but this node alone cannot use the object store
    #   faults         all replicas are in sync, but the store, damage or a limit makes requests fail
    #   slow-nodes     a node is slow or demoted, and the replicas are in sync apart from that
    #   demoted-lags   the same, but this node is needed until a demoted node has caught up
    #   other-nodes    only other nodes are degraded
    #   unsettled      anything else, such as a node that has failed and is not fenced yet
    state() {
        status=$(thalweg cluster status --check --output json 2>/dev/null)
        case $? in
            0) echo healthy && return ;;
            78) echo refused && return ;;
        esac
        # Each key of a node occurs once for each node, so its Nth value belongs to the Nth node.
        printf '%s\n' "$status" | awk -v RS=, -v own="${NODE_ID}000" '
            match($0, /"[a-z_]+": *(true|false|[0-9]+)/) {
                split(substr($0, RSTART + 1, RLENGTH - 1), pair, /": */)
                value[pair[1], ++count[pair[1]]] = pair[2]
            }
            END {
                for (n = 1; n <= count["is_there"]; n++) {
                    is_full = value["is_disk_full", n] == "true"
                    is_down = value["is_there", n] != "true" || value["is_empty", n] == "true"
                    is_down = is_down || (value["has_disk_trouble", n] == "true" && !is_full)
                    expected = value["replicas", n] - value["kept_out_of_isr", n]
                    is_behind = value["in_sync", n] != expected
                    if (value["id", n] == own) is_needed = value["waits_for_demoted", n] == "true"
                    down += is_down
                    full += is_full
                    behind += is_behind && !is_full
                    if (value["has_store_fault", n] == "true") without_store[value["id", n] == own]++
                    if (!is_down && !is_full && !is_behind) continue
                    if (value["id", n] == own) is_degraded = 1
                    else others++
                }
                is_in_sync = value["is_replication_healthy", 1] == "true"
                is_settled = is_in_sync || value["is_healthy_apart_from_slow_nodes", 1] == "true"
                is_alone = without_store[1] && !without_store[0] && count["is_there"] > 1
                if (!count["metadata_leader"]) print "outage"
                else if (value["has_hidden_topics", 1] == "true") print "refused"
                else if (is_settled && is_alone) print (is_needed ? "unsettled" : "own-store")
                else if (is_in_sync) print "faults"
                else if (is_settled) print (is_needed ? "demoted-lags" : "slow-nodes")
                else if (full && !down && (!behind || value["below_minimum", 1] > 0)) print "full"
                else if (is_degraded && !others && !is_needed) print "own-replicas"
                else if (others && !is_degraded) print "other-nodes"
                else print "unsettled"
            }'
    }

    # A full disk, a fault or a slow node does not hold back an update, which may bring the remedy.
    # But an update that breaks the settings of the object store stops at the first pod.
    started() {
        case $(state) in
            healthy | other-nodes | full | faults | slow-nodes | demoted-lags) return 0 ;;
        esac
        # For the pod's events.
        thalweg cluster status --check >/dev/null
    }

    is_in_maintenance() { grep -qsx -e all -e "$NODE_ID" /etc/thalweg/config/maintenance; }

    is_only_node() { grep -qsx 1 /etc/thalweg/config/nodes; }

    # The first name shows that DNS works.
    is_service_deleted() {
        getent hosts kubernetes.default.svc >/dev/null && ! getent hosts "$DOMAIN" >/dev/null
    }

    # The kubelet discards the output of a hook, so this writes to the broker's log.
    log() { echo "preStop: $*" >>/proc/1/fd/2; }

    wait_to_stop() {
        previous=
        until is_in_maintenance; do
            current=$(state)
            case $current in
                healthy | full | faults | slow-nodes | own-replicas | own-store) break ;;
                # An upgrade may change the protocol of a single node before that has stopped.
                refused) if is_only_node; then break; fi ;;
            esac
            if is_service_deleted; then current=uninstalled; fi
            if [ "$current" != "$previous" ]; then
                previous=$current since=$(date +%s)
                log "the broker keeps running until the cluster is healthy ($current). See" \
                    "'thalweg cluster status'. To stop it anyway, run sh -c 'kill 1' in this pod."
            fi
            # In these two states the other nodes may never return.
            case $current in
                outage) [ $(($(date +%s) - since)) -lt $OUTAGE_SECONDS ] || return 0 ;;
                uninstalled) [ $(($(date +%s) - since)) -lt $UNINSTALL_SECONDS ] || return 0 ;;
            esac
            sleep 2
        done
        sleep $STOP_DELAY_SECONDS
    }

    case ${1:-} in
        state) state ;;
        started) started ;;
        wait-to-stop) wait_to_stop ;;
        *) echo "usage: health.sh state|started|wait-to-stop" >&2 && exit 2 ;;
    esac
