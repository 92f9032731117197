{{/* The pod template of the StatefulSet. */}}
{{- define "thalweg.pod" -}}
{{- $settings := cat (include "thalweg.serverProperties" .) (.Files.Get "files/start.sh") -}}
{{- /* The metrics name topics, groups and clients. With a login, the port has the broker's TLS. */}}
{{- $metricsLogin := and .Values.auth.secret (not .Values.networkPolicy.metricsFrom) -}}
{{- $metricsTls := and $metricsLogin .Values.tls.secret -}}
metadata:
  labels:
    {{- include "thalweg.selector" . | nindent 4 }}
    {{- $labels := deepCopy (default dict .Values.commonLabels) }}
    {{- if or $labels .Values.podLabels }}
    {{- include "thalweg.override" (list $labels .Values.podLabels) | nindent 4 }}
    {{- end }}
  annotations:
    # Restarts the pods when their settings change.
    checksum/config: {{ sha256sum $settings | quote }}
    {{- with .Values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | default 2592000 | int }}
  {{- with include "thalweg.serviceAccount" . }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  automountServiceAccountToken: {{ dig "automount" false (default dict .Values.serviceAccount) }}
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
            matchLabels: {{- include "thalweg.selector" . | nindent 14 }}
  {{- end }}
  {{- if .Values.racks.fromZones }}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
      labelSelector:
        matchLabels: {{- include "thalweg.selector" . | nindent 10 }}
  {{- end }}
  securityContext: {{- include "thalweg.podSecurityContext" . | nindent 4 }}
  containers:
    - name: thalweg
      {{- $tag := .Values.image.tag | default .Chart.AppVersion }}
      image: "{{ .Values.image.repository }}:{{ $tag }}"
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      env:
        {{- include "thalweg.environment" . | nindent 8 }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with (default dict .Values.tieredStorage).secret }}
      envFrom:
        - secretRef:
            name: {{ quote . }}
      {{- end }}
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
        {{- if $metricsLogin }}
        - --metrics-login
        {{- end }}
        {{- if not $metricsTls }}
        - --metrics-allow-remote
        {{- end }}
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
      lifecycle:
        preStop:
          exec:
            command: [sh, /etc/thalweg/config/health.sh, wait-to-stop]
      # A new pod is not ready until its replicas are in sync. A restart would not help, hence the
      # threshold. In maintenance this probe never passes, so the liveness probe does not begin.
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
          {{- if $metricsTls }}
          scheme: HTTPS
          {{- end }}
        periodSeconds: 5
        timeoutSeconds: 5
      livenessProbe:
        httpGet:
          path: /livez
          port: metrics
          {{- if $metricsTls }}
          scheme: HTTPS
          {{- end }}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
        # A stalled broker must not get the grace period of the pod.
        terminationGracePeriodSeconds: 30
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
      securityContext: {{- include "thalweg.securityContext" . | nindent 8 }}
      {{- $secrets := dict "peers" (include "thalweg.peerSecret" .) }}
      {{- with .Values.tls.secret }}{{ $_ := set $secrets "tls" . }}{{ end }}
      {{- with .Values.auth.secret }}{{ $_ := set $secrets "users" . }}{{ end }}
      {{- with and .Values.external.enabled .Values.external.tlsSecret }}
      {{- $_ := set $secrets "external-tls" . }}
      {{- end }}
      volumeMounts:
        - name: data
          mountPath: /data
        {{- range keys $secrets | concat (list "config") | sortAlpha }}
        - name: {{ . }}
          mountPath: /etc/thalweg/{{ . }}
          readOnly: true
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - name: config
      configMap:
        name: {{ include "thalweg.name" . }}-config
    {{- $keys := dict "peers" "secret" "users" "users.properties"
        "tls" "tls.crt tls.key ca.crt" "external-tls" "tls.crt tls.key" }}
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
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{- define "thalweg.podSecurityContext" -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch"
    "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if not .Values.platformAssignsUser }}
  {{- $context = merge $context (dict "runAsUser" 1000 "runAsGroup" 1000 "fsGroup" 1000) }}
{{- end }}
{{- if .Values.ioUring.enabled }}
  {{- $profile := dict "type" "Localhost" "localhostProfile" .Values.ioUring.seccompProfile }}
  {{- $_ := set $context "seccompProfile" $profile }}
{{- end }}
{{- include "thalweg.override" (list $context .Values.podSecurityContext) }}
{{- end }}

{{- define "thalweg.securityContext" -}}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true
    "capabilities" (dict "drop" (list "ALL")) }}
{{- include "thalweg.override" (list $context .Values.securityContext) }}
{{- end }}

{{/* Replaces keys of the first map with those of the second. `merge` would mix nested maps. */}}
{{- define "thalweg.override" -}}
{{- $result := first . }}
{{- range $key, $value := index . 1 }}
  {{- $_ := set $result $key $value }}
{{- end }}
{{- toYaml $result }}
{{- end }}
