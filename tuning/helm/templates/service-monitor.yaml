{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "thalweg.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  {{- $labels := include "thalweg.labels" . | fromYaml }}
  labels: {{- merge $labels .Values.serviceMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "thalweg.selector" . | nindent 6 }}
  endpoints:
    - port: metrics
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
      # The rules of `thalweg metrics rules` need one job per cluster, with "thalweg" in its name.
      relabelings:
        - action: replace
          targetLabel: job
          replacement: thalweg/{{ .Release.Namespace }}/{{ include "thalweg.name" . }}
{{- end }}
