{{- /*
The size of the cluster is kept out of the pod template, so that scaling restarts no pod. The next
upgrade also reads this object, to find out what it is about to change.
*/}}
{{- $previous := include "thalweg.previous" . | fromJson }}
{{- $nodes := int .Values.nodes }}
{{- /* A removed node leaves the list, so that a later node with its id joins as a new one. */}}
{{- $initial := coalesce $previous.initialNodes .Values.initialNodes $nodes | min $nodes | int }}
{{- $peers := list }}
{{- range until $initial }}
  {{- $host := printf "%s-%d.%s" (include "thalweg.name" $) (add1 .) (include "thalweg.domain" $) }}
  {{- $peers = append $peers (printf "%s:9192" $host) }}
{{- end }}
{{- $removed := list }}
{{- range concat (splitList "," (default "" $previous.removedNodes)) .Values.removedNodes }}
  {{- if gt (int .) $nodes }}
    {{- $removed = append $removed (int .) }}
  {{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "thalweg.name" . }}-cluster
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "thalweg.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  nodes: {{ quote $nodes }}
  initialNodes: {{ quote $initial }}
  initialPeers: {{ join "," $peers | quote }}
  removedNodes: {{ uniq $removed | join "," | quote }}
  protocol: {{ include "thalweg.protocol" . }}
  storage: {{ include "thalweg.storage" . | quote }}
