apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "thalweg.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "thalweg.labels" . | nindent 4 }}
  # Both are for upgrade-checks.yaml. The name of the chart is its alias in a parent chart.
  annotations:
    thalweg/chart: {{ .Chart.Name | quote }}
    checksum/pods: {{ include "thalweg.pod" . | sha256sum | quote }}
spec:
  serviceName: {{ include "thalweg.name" . | quote }}
  replicas: {{ int .Values.nodes }}
  ordinals:
    start: 1
  # With OrderedReady, no pod would be created while a lower one is not ready, and a node is not
  # ready without a majority. The preStop hook makes updates safe; see files/health.sh.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "thalweg.selector" . | nindent 6 }}
  template: {{- include "thalweg.pod" . | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
