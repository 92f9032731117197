apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-config
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "thalweg.labels" . | nindent 4 }}
data:
  start.sh: {{ .Files.Get "files/start.sh" | quote }}
  server.properties: | {{- include "thalweg.serverProperties" . | nindent 4 }}
  client.properties: | {{- include "thalweg.clientProperties" . | nindent 4 }}
