{{- /* Refuses changes that would harm an existing cluster. This file renders no object. */}}
{{- $name := .Release.Name }}
{{- $namespace := .Release.Namespace }}
{{- $kubectl := printf "kubectl -n %s" $namespace }}
{{- $nodes := int .Values.nodes }}
{{- $previous := include "thalweg.previous" . | fromJson }}

{{- if and .Release.IsUpgrade (not $previous) (not .Values.initialNodes) }}
  {{- fail (cat "The ConfigMap" (printf "%s-cluster" $name) "was not found, so the size of the"
      "cluster is unknown. For a dry run, use --dry-run=server. Otherwise set initialNodes.") }}
{{- end }}

{{- if $previous }}
  {{- $before := int $previous.nodes }}
  {{- $startOver := "If the cluster has never started, see \"To start over\" in values.yaml." }}

  {{- range $node := untilStep $before $nodes -1 }}
    {{- $command := printf "'%s exec %s-1 -- thalweg cluster remove-node %d'"
        $kubectl $name $node }}
    {{- /* A removed node exits, so a pod that is ready is still a member. */}}
    {{- $pod := lookup "v1" "Pod" $namespace (printf "%s-%d" $name $node) }}
    {{- range dig "status" "conditions" list $pod }}
      {{- if and (eq .type "Ready") (eq .status "True") }}
        {{- fail (cat "Node" $node "is still a member of the cluster, and may have the only copy of"
            "records. Run" $command "first, and wait until its pod is no longer ready.") }}
      {{- end }}
    {{- end }}
    {{- /* After a failed upgrade, the ConfigMap may count nodes that were never created. */}}
    {{- if and (not (has (toString $node) (toStrings $.Values.removedNodes)))
        (lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%d" $name $node)) }}
      {{- fail (cat "Node" $node "may have the only copy of records. Once" $command "has finished,"
          "confirm that by adding the node to removedNodes." $startOver) }}
    {{- end }}
  {{- end }}

  {{- range $node := untilStep (add1 $before | int) (add1 $nodes | int) 1 }}
    {{- $claim := printf "data-%s-%d" $name $node }}
    {{- if and (has (toString $node) (splitList "," $previous.removedNodes))
        (lookup "v1" "PersistentVolumeClaim" $namespace $claim) }}
      {{- fail (cat "Node" $node "was removed, and cannot rejoin with its old volume. Run"
          (printf "'%s delete pvc %s'" $kubectl $claim) "first.") }}
    {{- end }}
  {{- end }}

  {{- if .Release.IsUpgrade }}
    {{- $restart := "Run 'helm uninstall', which keeps the data, and install again." }}
    {{- $protocol := include "thalweg.protocol" . }}
    {{- /* The startup probe of the first new pod could not connect to the old ones. */}}
    {{- if and (gt (max $before $nodes) 1) (ne $protocol $previous.protocol) }}
      {{- fail (cat "A rolling update cannot change the protocol from" $previous.protocol "to"
          $protocol "(tls.secret and auth.secret)." $restart) }}
    {{- end }}
    {{- if and (ne (include "thalweg.storage" .) $previous.storage)
        (lookup "apps/v1" "StatefulSet" $namespace $name) }}
      {{- fail (cat "storage cannot change from" (quote $previous.storage) "in a StatefulSet. Run"
          (printf "'%s delete statefulset %s --cascade=orphan'," $kubectl $name) "which keeps the"
          "pods, and upgrade again. That affects only new volumes, so enlarge the existing ones by"
          "editing their claims." $startOver) }}
    {{- end }}
  {{- end }}
{{- end }}
