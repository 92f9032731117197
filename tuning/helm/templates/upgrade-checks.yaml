{{- /* Refuses changes that would harm an existing cluster. This file renders no object. */}}
{{- $name := include "thalweg.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $kubectl := printf "kubectl -n %s" $namespace }}
{{- $nodes := int .Values.nodes }}
{{- $previous := include "thalweg.previous" . | fromJson }}

{{- /* Helm would delete the StatefulSet, and start a cluster with empty volumes. */}}
{{- range (lookup "apps/v1" "StatefulSet" $namespace "").items }}
  {{- $annotations := default dict .metadata.annotations }}
  {{- $chart := get $annotations "thalweg/chart" }}
  {{- /* The chart 0.4.0 wrote no annotation, and had only the name of the release. */}}
  {{- if and (not $chart) (eq .metadata.name $.Release.Name)
      (eq (dig "metadata" "labels" "app.kubernetes.io/name" "" .) "thalweg") }}
    {{- $chart = $.Chart.Name }}
  {{- end }}
  {{- if and (eq (get $annotations "meta.helm.sh/release-name") $.Release.Name)
      (eq $chart $.Chart.Name) (ne .metadata.name $name) }}
    {{- fail (cat "The cluster" .metadata.name "cannot be renamed to" $name "because its volumes"
        "have its name. Restore nameOverride and fullnameOverride.") }}
  {{- end }}
{{- end }}

{{- if and .Release.IsUpgrade (include "thalweg.exists" .) (not $previous)
    (not .Values.initialNodes) }}
  {{- fail (cat "The ConfigMap" (printf "%s-cluster" $name) "was not found, so the size of the"
      "cluster is unknown. For a dry run, use --dry-run=server. Otherwise set initialNodes.") }}
{{- end }}

{{- /*
A parent chart usually names its own objects after the release too, and Helm lets one of two with
the same name replace the other. A cluster that exists keeps its name.
*/}}
{{- if and (contains "/charts/" .Template.BasePath) (not (include "thalweg.exists" .))
    (not .Values.nameOverride) (not .Values.fullnameOverride) }}
  {{- fail (cat "As a dependency, this chart would name its Service" $name "as the parent may do"
      "too. Set" (printf "%s.nameOverride," .Chart.Name) "such as to 'thalweg'. If the cluster"
      "exists already, as under Argo CD, keep its name with"
      (printf "%s.fullnameOverride=%s." .Chart.Name $name)) }}
{{- end }}

{{- if $previous }}
  {{- /* `helm upgrade` without --reuse-values forgets every value that it is not given again. */}}
  {{- range $value, $sign := dict "auth" "SASL_" "tls" "SSL" }}
    {{- $values := get $.Values $value }}
    {{- if and (contains $sign $previous.protocol) (not $values.secret) (not $values.disabled) }}
      {{- fail (cat "The cluster has the protocol" $previous.protocol "but"
          (printf "%s.secret" $value) "is not set. Set it again, or upgrade with --reuse-values. To"
          "open the cluster on purpose, set" (printf "%s.disabled=true." $value)) }}
    {{- end }}
  {{- end }}

  {{- $before := int $previous.nodes }}
  {{- $startOver := "If the cluster has never started, see \"To start over\" in values.yaml." }}

  {{- range $node := untilStep $before $nodes -1 }}
    {{- $command := printf "'%s exec %s-1 -- thalweg cluster remove-node %d'"
        $kubectl $name $node }}
    {{- /* A removed node exits, so a pod that is ready is still a member. */}}
    {{- if include "thalweg.isReady" (dict "root" $ "node" $node) }}
      {{- fail (cat "Node" $node "is still a member of the cluster, and may have the only copy of"
          "records. Run" $command "first, and wait until its pod is no longer ready.") }}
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
    {{- $set := lookup "apps/v1" "StatefulSet" $namespace $name }}
    {{- if and $set (ne (include "thalweg.storage" .) $previous.storage) }}
      {{- fail (cat "storage cannot change from" (quote $previous.storage) "in a StatefulSet. Run"
          (printf "'%s delete statefulset %s --cascade=orphan'," $kubectl $name) "which keeps the"
          "pods, and upgrade again. That affects only new volumes, so enlarge the existing ones by"
          "editing their claims." $startOver) }}
    {{- end }}

    {{- /*
    An update begins by deleting the highest pod, which cannot be undone. Its hook would keep the
    broker running, but an error says more than a pod that stays Terminating, and the pods of the
    chart 0.4.0 have no hook.
    */}}
    {{- $highest := min $before $nodes | int }}
    {{- $installed := dig "metadata" "annotations" "checksum/pods" "" $set }}
    {{- if and (ne $installed (include "thalweg.pod" . | sha256sum))
        (not .Values.updateWithUnreadyPods) (ne (include "thalweg.maintenance" .) "all")
        (include "thalweg.isReady" (dict "root" . "node" $highest)) }}
      {{- range $node := untilStep 1 $highest 1 }}
        {{- if not (include "thalweg.isReady" (dict "root" $ "node" $node)) }}
          {{- fail (cat "This upgrade replaces the pods, but" (printf "%s-%d" $name $node) "is not"
              "ready. Repair it first. If the upgrade is the repair, see updateWithUnreadyPods in"
              "values.yaml.") }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
