apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "thalweg.name" . }}-config
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "thalweg.labels" . | nindent 4 }}
data:
  start.sh: {{ .Files.Get "files/start.sh" | quote }}
  health.sh: {{ .Files.Get "files/health.sh" | quote }}
  # A change of these three restarts no pod, because a rolling update needs a healthy cluster.
  maintenance: {{ include "thalweg.maintenance" . | printf "%s\n" | quote }}
  join-node: {{ int .Values.joinNode | printf "%d\n" | quote }}
  nodes: {{ int .Values.nodes | printf "%d\n" | quote }}
  server.properties: | {{- include "thalweg.serverProperties" . | nindent 4 }}
  client.properties: | {{- include "thalweg.clientProperties" . | nindent 4 }}
