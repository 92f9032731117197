{{/*
`helm upgrade --reuse-values` replaces the defaults of values.yaml with those of the installed
chart. So each template must also work without the keys that were added after 0.4.0.
*/}}

{{/* The name of the StatefulSet and its Service, and the prefix of all other names. */}}
{{- define "thalweg.name" -}}
{{- if .Values.fullnameOverride }}
  {{- tpl .Values.fullnameOverride . }}
{{- else }}
  {{- compact (list .Release.Name .Values.nameOverride) | join "-" }}
{{- end }}
{{- end }}

{{/* The instance is not the release, because a parent chart may have two clusters. */}}
{{- define "thalweg.selector" -}}
app.kubernetes.io/name: thalweg
app.kubernetes.io/instance: {{ include "thalweg.name" . | quote }}
{{- end }}

{{- define "thalweg.labels" -}}
{{ include "thalweg.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "thalweg.domain" -}}
{{ include "thalweg.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "thalweg.peerSecret" -}}
{{ .Values.peerSecret | default (printf "%s-peers" (include "thalweg.name" .)) }}
{{- end }}

{{/* The security protocol of all listeners. */}}
{{- define "thalweg.protocol" -}}
{{ if .Values.auth.secret }}SASL_{{ end }}{{ if .Values.tls.secret }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{- define "thalweg.storage" -}}
size={{ .Values.storage.size }} className={{ .Values.storage.className }}
{{- end }}

{{/*
Not empty if the cluster existed before this install or upgrade. One whose volumes were deleted
after an uninstall is new, and so is one that an upgrade adds to a parent chart.
*/}}
{{- define "thalweg.exists" -}}
{{- $name := include "thalweg.name" . }}
{{- $claims := lookup "v1" "PersistentVolumeClaim" .Release.Namespace "" }}
{{- range $claims.items }}
  {{- if regexMatch (printf "^data-%s-[0-9]+$" $name) .metadata.name }}yes{{ end }}
{{- end }}
{{- if .Release.IsUpgrade }}
  {{- /* Without access to Kubernetes, even a list is empty. */}}
  {{- if or (not $claims) (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}yes{{ end }}
{{- end }}
{{- end }}

{{/* The data of the ConfigMap NAME-cluster of an existing cluster, as JSON. */}}
{{- define "thalweg.previous" -}}
{{- $name := printf "%s-cluster" (include "thalweg.name" .) }}
{{- $stored := lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- and (include "thalweg.exists" .) $stored.data | default dict | toJson }}
{{- end }}

{{/* Not empty if the pod of node `.node` is ready. `.root` is the chart's context. */}}
{{- define "thalweg.isReady" -}}
{{- $name := printf "%s-%d" (include "thalweg.name" .root) .node }}
{{- range lookup "v1" "Pod" .root.Release.Namespace $name | dig "status" "conditions" list }}
  {{- if and (eq .type "Ready") (eq .status "True") }}yes{{ end }}
{{- end }}
{{- end }}

{{- define "thalweg.serviceAccount" -}}
{{- with .Values.serviceAccount }}
  {{- .name | default (ternary (include "thalweg.name" $) "" (default false .create)) }}
{{- end }}
{{- end }}

{{/* The lines of the file from which start.sh and health.sh learn who is in maintenance. */}}
{{- define "thalweg.maintenance" -}}
{{- with .Values.maintenance }}
  {{- if .enabled }}{{ .nodes | default (list "all") | join "\n" }}{{ end }}
{{- end }}
{{- end }}

{{/* A list of topics as the entries NAME:PARTITIONS:REPLICAS[:KEY=VALUE]... of create.topics. */}}
{{- define "thalweg.topics" -}}
{{- range $index, $topic := . }}
  {{- if $index }},{{ end }}{{ .name }}:{{ int .partitions }}:{{ int .replicas }}
  {{- range $key, $value := .config }}:{{ $key }}=
    {{- if kindIs "string" $value }}{{ $value }}{{ else }}{{ toJson $value }}{{ end }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "thalweg.serverProperties" -}}
{{- $protocol := include "thalweg.protocol" . -}}
{{- if .Values.external.enabled -}}
listeners=INTERNAL://:9092,EXTERNAL://:9094
listener.security.protocol.map=INTERNAL:{{ $protocol }},EXTERNAL:{{ $protocol }}
{{- else -}}
listeners=INTERNAL://:9092
listener.security.protocol.map=INTERNAL:{{ $protocol }}
{{- end }}
{{- if .Values.tls.secret }}
ssl.certificate.location=/etc/thalweg/tls/tls.crt
ssl.key.location=/etc/thalweg/tls/tls.key
{{- end }}
{{- if and .Values.external.enabled .Values.external.tlsSecret }}
listener.name.external.ssl.certificate.location=/etc/thalweg/external-tls/tls.crt
listener.name.external.ssl.key.location=/etc/thalweg/external-tls/tls.key
{{- end }}
{{- if .Values.auth.secret }}
sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256{{ if .Values.tls.secret }},PLAIN{{ end }}
sasl.initial.users.file=/etc/thalweg/users/users.properties
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:{{ .Values.auth.admin }}
  {{- range .Values.auth.superUsers }};User:{{ trimPrefix "User:" . | replace "\\" "\\\\" }}{{ end }}
{{- end }}
{{- /* A broker lets a secured cluster be opened only by keys that are set to nothing. */}}
{{- if .Values.tls.disabled }}
ssl.certificate.location=
{{- end }}
{{- if .Values.auth.disabled }}
sasl.enabled.mechanisms=
authorizer.class.name=
{{- end }}
{{- with .Values.topics }}
create.topics={{ include "thalweg.topics" . }}
{{- end }}
{{- with .Values.tieredStorage }}
{{- if .url }}
remote.log.storage.url={{ .url }}
{{- range $name, $value := .options }}
remote.log.storage.option.{{ $name }}=
  {{- if kindIs "string" $value }}{{ $value }}{{ else }}{{ toJson $value }}{{ end }}
{{- end }}
{{- if .metadataCredentials }}
remote.log.storage.metadata.credentials.enable=true
{{- end }}
{{- end }}
{{- end }}
{{- range $key, $value := .Values.config }}
{{- /* Helm reads `on` and `off` as booleans, which these two keys do not take. */}}
{{- if and (kindIs "bool" $value) (has (replace "-" "." $key) (list "console" "zero.copy.send")) }}
  {{- $value = ternary "on" "off" $value }}
{{- end }}
{{- /* Helm reads numbers as floats, and only toJson prints large ones without an exponent. */}}
{{ $key }}={{ if kindIs "string" $value }}{{ replace "\\" "\\\\" $value }}
  {{- else }}{{ toJson $value }}{{ end }}
{{- end }}
{{- end }}

{{/* The settings of the startup probe, and of commands that are run with `kubectl exec`. */}}
{{- define "thalweg.clientProperties" -}}
security.protocol={{ include "thalweg.protocol" . }}
{{- if .Values.tls.secret }}
ssl.ca.location=/etc/thalweg/tls/ca.crt
{{- end }}
{{- if .Values.auth.secret }}
config.providers=file
config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
sasl.mechanism=SCRAM-SHA-512
sasl.username={{ .Values.auth.admin }}
sasl.password=${file:/etc/thalweg/users/users.properties:{{ .Values.auth.admin }}}
{{- end }}
{{- end }}
