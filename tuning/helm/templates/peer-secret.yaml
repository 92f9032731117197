{{- if not .Values.peerSecret }}
{{- $name := include "thalweg.peerSecret" . }}
{{- $stored := dig "data" "secret" "" (lookup "v1" "Secret" .Release.Namespace $name) }}
{{- if and .Release.IsUpgrade (include "thalweg.exists" .) (not $stored) }}
  {{- fail (cat "The Secret" $name "was not found, and pods with a new one could not reach the"
      "running nodes. Restore it, or set peerSecret. For a dry run, use --dry-run=server.") }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "thalweg.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
# Without access to the cluster, each rendering has another secret, with which a restarted pod could
# not reach the others. If Kubernetes refuses to change this Secret, set peerSecret to a copy of it.
immutable: true
data:
  secret: {{ $stored | default (randAlphaNum 48 | b64enc) | quote }}
{{- end }}
