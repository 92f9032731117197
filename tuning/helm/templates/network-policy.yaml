{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "thalweg.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "thalweg.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "thalweg.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The startup probe connects to the client port of the other nodes.
    - from:
        - podSelector:
            matchLabels: {{- include "thalweg.selector" . | nindent 14 }}
      ports:
        - port: 9092
        - port: 9192
    {{- with .Values.networkPolicy.clientsFrom }}
    - from: {{- toYaml . | nindent 8 }}
      ports:
        - port: 9092
    {{- end }}
    {{- with .Values.networkPolicy.metricsFrom }}
    - from: {{- toYaml . | nindent 8 }}
      ports:
        - port: 9644
    {{- end }}
    {{- if .Values.external.enabled }}
    - ports:
        - port: 9094
    {{- end }}
{{- end }}
