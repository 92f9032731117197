{{- define "thalweg.selector" -}}
app.kubernetes.io/name: thalweg
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "thalweg.labels" -}}
{{ include "thalweg.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "thalweg.domain" -}}
{{ .Release.Name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "thalweg.peerSecret" -}}
{{ .Values.peerSecret | default (printf "%s-peers" .Release.Name) }}
{{- end }}

{{/* The security protocol of all listeners. */}}
{{- define "thalweg.protocol" -}}
{{ if .Values.auth.secret }}SASL_{{ end }}{{ if .Values.tls.secret }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{- define "thalweg.storage" -}}
size={{ .Values.storage.size }} className={{ .Values.storage.className }}
{{- end }}

{{/*
The data of the ConfigMap NAME-cluster before this install or upgrade, as JSON. It is empty for a
new cluster, which includes one whose volumes were deleted after an uninstall.
*/}}
{{- define "thalweg.previous" -}}
{{- $name := .Release.Name }}
{{- $exists := .Release.IsUpgrade }}
{{- if not $exists }}
  {{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items }}
    {{- $exists = or $exists (regexMatch (printf "^data-%s-[0-9]+$" $name) .metadata.name) }}
  {{- end }}
{{- end }}
{{- $stored := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-cluster" $name) }}
{{- and $exists $stored.data | default dict | toJson }}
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
{{- if .Values.auth.secret }}
sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256{{ if .Values.tls.secret }},PLAIN{{ end }}
sasl.initial.users.file=/etc/thalweg/users/users.properties
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:{{ .Values.auth.admin }}
{{- end }}
{{- range $key, $value := .Values.config }}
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
