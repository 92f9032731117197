{{- if .Values.disruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "thalweg.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "thalweg.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  {{- /* Otherwise a single pod that is not ready would block the draining of its machine. */}}
  {{- if eq (int .Values.nodes) 1 }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels: {{- include "thalweg.selector" . | nindent 6 }}
{{- end }}
