apiVersion: v1
kind: Service
metadata:
  name: {{ include "thalweg.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "thalweg.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # The nodes must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {{- include "thalweg.selector" . | nindent 4 }}
  ports:
    - name: clients
      port: 9092
    # A service mesh with strict mutual TLS admits only the ports of a Service.
    - name: peers
      port: 9192
    - name: metrics
      port: 9644
{{- if .Values.external.enabled }}
{{- $external := .Values.external }}
{{- range $index := until (int .Values.nodes) }}
{{- $node := add1 $index | toString }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "thalweg.name" $ }}-{{ $node }}-external
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "thalweg.labels" $ | nindent 4 }}
  {{- with $external.annotations }}
  annotations:
    {{- range $key, $value := . }}
    {{ quote $key }}: {{ replace "{node}" $node $value | quote }}
    {{- end }}
  {{- end }}
spec:
  type: {{ $external.type }}
  # A broker leads partitions before its pod is ready.
  publishNotReadyAddresses: true
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "thalweg.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ include "thalweg.name" $ }}-{{ $node }}
  ports:
    - name: external
      port: {{ int $external.port }}
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.firstNodePort $index }}
      {{- end }}
{{- end }}
{{- end }}
