{{- $settings := cat (include "thalweg.serverProperties" .) (.Files.Get "files/start.sh") }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "thalweg.labels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name | quote }}
  replicas: {{ int .Values.nodes }}
  ordinals:
    start: 1
  # The first start waits for all nodes. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "thalweg.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "thalweg.selector" . | nindent 8 }}
      annotations:
        # Restarts the pods when their settings change.
        checksum/config: {{ sha256sum $settings | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      # A controlled shutdown takes at most 11 s.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      {{- if .Values.onePodPerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "thalweg.selector" . | nindent 18 }}
      {{- end }}
      {{- if .Values.racks.fromZones }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{- include "thalweg.selector" . | nindent 14 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          {{- if .Values.ioUring.enabled }}
          type: Localhost
          localhostProfile: {{ quote .Values.ioUring.seccompProfile }}
          {{- else }}
          type: RuntimeDefault
          {{- end }}
      containers:
        - name: thalweg
          {{- $tag := .Values.image.tag | default .Chart.AppVersion }}
          image: "{{ .Values.image.repository }}:{{ $tag }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env: {{- include "thalweg.environment" . | nindent 12 }}
          command: [sh, /etc/thalweg/config/start.sh]
          args:
            - --config=/etc/thalweg/config/server.properties
            - --strict-config
            - --peer-secret-file=/etc/thalweg/peers/secret
            - --data-dir=/data
            - --allow-buffered
            - --cores={{ int .Values.cores }}
            {{- if .Values.ioUring.enabled }}
            - --driver=uring
            {{- end }}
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
            {{- if .Values.external.enabled }}
            - name: external
              containerPort: 9094
            {{- end }}
          # A new pod is not ready until the whole cluster is healthy, so that an update never stops
          # a node while another catches up. A restart would not help, hence the threshold.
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
          resources:
            {{- range $kind, $quantities := .Values.resources }}
            {{- if $quantities }}
            {{ $kind }}:
              {{- range $name, $quantity := $quantities }}
              {{- /* Kubernetes would read a null as 0. */}}
              {{- if not (kindIs "invalid" $quantity) }}
              {{ $name }}: {{ toJson $quantity }}
              {{- end }}
              {{- end }}
            {{- end }}
            {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          {{- $secrets := dict "peers" (include "thalweg.peerSecret" .) }}
          {{- with .Values.tls.secret }}{{ $_ := set $secrets "tls" . }}{{ end }}
          {{- with .Values.auth.secret }}{{ $_ := set $secrets "users" . }}{{ end }}
          volumeMounts:
            - name: data
              mountPath: /data
            {{- range keys $secrets | concat (list "config") | sortAlpha }}
            - name: {{ . }}
              mountPath: /etc/thalweg/{{ . }}
              readOnly: true
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ .Release.Name }}-config
        {{- $keys := dict "peers" "secret" "users" "users.properties"
            "tls" "tls.crt tls.key ca.crt" }}
        {{- range $volume, $secret := $secrets }}
        - name: {{ $volume }}
          secret:
            secretName: {{ quote $secret }}
            # 0440
            defaultMode: 288
            # The keys are listed so that the pod's events name one that the Secret lacks.
            items:
              {{- range get $keys $volume | splitList " " }}
              - key: {{ . }}
                path: {{ . }}
              {{- end }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
