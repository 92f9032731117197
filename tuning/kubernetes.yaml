# Three nodes on three machines of Kubernetes 1.31 or newer. Build the image (tuning/Dockerfile),
# push it to your registry, and write its name at `image` below. Then, in any namespace:
#
#   openssl rand -hex 32 | kubectl create secret generic thalweg-peers --from-file=secret=/dev/stdin
#   kubectl apply -f tuning/kubernetes.yaml
#
# Clients in pods with the label thalweg-client=true use thalweg:9092.
#
# Changes  adds a headless Service, a NetworkPolicy, a PodDisruptionBudget, and a StatefulSet with
#          three volumes of the default storage class.
# Why      the NetworkPolicy, because clients and metrics are not authenticated. It has no effect
#          unless the network plugin enforces it; see src/docs/install.md.
# Undo     kubectl delete -f tuning/kubernetes.yaml, which keeps the secret and the volumes
# Gained   nothing in speed. `tests/run deployed` replays this file in namespaces. It was not run
#          under Kubernetes.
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
  # The first start waits for all nodes. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: thalweg
  template:
    metadata:
      labels:
        app.kubernetes.io/name: thalweg
    spec:
      # A controlled shutdown takes at most 11 s.
      terminationGracePeriodSeconds: 30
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
          # /readyz passes while a node still catches up, and stopping the next node then would
          # take partitions below their minimum ISR. So a new pod is not ready until the whole
          # cluster is healthy. It serves meanwhile, and a restart would not help: hence the
          # threshold. As a readiness probe, this check would fail on all pods when one is down.
          startupProbe:
            exec:
              command: [thalweg, cluster, status, --check]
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
      volumes:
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
