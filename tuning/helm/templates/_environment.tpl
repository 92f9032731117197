{{/* The variables of files/start.sh, and of the commands that run in a pod. */}}
{{- define "thalweg.environment" -}}
- name: POD
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
- name: NODE_ID
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
- name: DOMAIN
  value: {{ include "thalweg.domain" . }}
{{- $keys := dict "NODES" "nodes" "INITIAL_NODES" "initialNodes" "INITIAL_PEERS" "initialPeers" }}
{{- range $name, $key := $keys }}
- name: {{ $name }}
  valueFrom:
    configMapKeyRef:
      name: {{ include "thalweg.name" $ }}-cluster
      key: {{ $key }}
{{- end }}
{{- if .Values.racks.fromZones }}
- name: ZONE
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['topology.kubernetes.io/zone']
{{- end }}
{{- with .Values.external }}
{{- if .enabled }}
- name: EXTERNAL_HOST
  {{- if .host }}
  value: {{ replace "{node}" "$(NODE_ID)" .host | quote }}
  {{- else }}
  valueFrom:
    fieldRef:
      fieldPath: status.hostIP
  {{- end }}
{{- if eq .type "NodePort" }}
- name: FIRST_NODE_PORT
  value: {{ int .firstNodePort | quote }}
{{- else }}
- name: EXTERNAL_PORT
  value: {{ int .port | quote }}
{{- end }}
{{- end }}
{{- end }}
# The certificate has the pod's full name, and not localhost.
- name: THALWEG_BOOTSTRAP_SERVER
  value: $(POD).$(DOMAIN):9092
- name: THALWEG_COMMAND_CONFIG
  value: /etc/thalweg/config/client.properties
{{- end }}
