{{- /* Refuses combinations of values that cannot work. This file renders no object. */}}
{{- $nodes := int .Values.nodes }}

{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,43}[a-z0-9])?$" (include "thalweg.name" .)) }}
  {{- fail (cat "The name" (include "thalweg.name" .) "becomes a host name, so it must begin with"
      "a letter, and have at most 45 lower-case letters, digits and hyphens. Choose another name"
      "for the release, or set fullnameOverride.") }}
{{- end }}

{{- range $value := list "commonLabels" "podLabels" }}
  {{- range $key, $_ := get $.Values $value | default dict }}
    {{- if regexMatch "^app.kubernetes.io/(name|instance|version|managed-by)$" $key }}
      {{- fail (cat (print $value ":") $key "is managed by the chart.") }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $variables := include "thalweg.environment" . | fromYamlArray }}
{{- range $extra := .Values.extraEnv }}
  {{- range $variables }}
    {{- if eq .name $extra.name }}
      {{- fail (cat "extraEnv:" .name "is managed by the chart.") }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range .Values.extraVolumes }}
  {{- if has .name (list "data" "config" "peers" "tls" "external-tls" "users") }}
    {{- fail (cat "extraVolumes: the name" .name "is taken by the chart.") }}
  {{- end }}
{{- end }}

{{- range (default dict .Values.maintenance).nodes }}
  {{- if gt (int .) $nodes }}
    {{- fail (cat "maintenance.nodes has node" (int .) "although nodes is" $nodes) }}
  {{- end }}
{{- end }}
{{- if gt (int .Values.joinNode) $nodes }}
  {{- fail "joinNode is greater than nodes." }}
{{- end }}

{{- if regexMatch ":[^/]*$" .Values.image.repository }}
  {{- fail "image.repository ends with a tag. Move that to image.tag." }}
{{- end }}
{{- if regexMatch "^[^@]*:" .Values.image.tag }}
  {{- fail "image.tag must be a tag, or TAG@sha256:DIGEST." }}
{{- end }}

{{- if gt (int .Values.initialNodes) $nodes }}
  {{- fail "initialNodes is greater than nodes, so the first start would never finish." }}
{{- end }}

{{- range .Values.removedNodes }}
  {{- if le (int .) $nodes }}
    {{- fail (cat "removedNodes has node" (int .) "although nodes is" $nodes "and includes it."
        "Only the highest nodes can be removed. To scale up, empty the list with"
        "--set-json 'removedNodes=[]'.") }}
  {{- end }}
{{- end }}

{{- $reserved := dict
    "nodes" "(node|broker)\\.id|peers|join|peer\\.(join|address)|process\\.roles"
    "initialNodes" "controller\\.(quorum\\.(voters|bootstrap\\.servers)|listener\\.names)"
    "external" "listen|advertise|(advertised\\.)?listeners|listener\\.security\\.protocol\\.map"
    "storage" "data\\.dir|log\\.dirs?"
    "tieredStorage" "remote\\.log\\.storage\\.(url|option\\..*|metadata\\.credentials\\.enable)"
    "cores" "cores"
    "ioUring" "driver"
    "serviceMonitor" "metrics"
    "racks" "broker\\.rack"
    "peerSecret" "peer\\.secret\\.file"
    "tls" "ssl\\.(certificate|key|keystore)\\.location"
    "auth" "sasl\\.initial\\.users\\.file|super\\.users" }}
{{- range $key, $setting := .Values.config }}
  {{- if kindIs "map" $setting }}
    {{- fail (cat "config:" $key "has nested keys. Write each key in full, and with --set, escape"
        `its dots: --set 'config.log\.retention\.ms=3d'.`) }}
  {{- end }}
  {{- /* A number from --set is exact at first, but becomes a float with --reuse-values. */}}
  {{- if and (not (kindIs "string" $setting)) (ge (float64 $setting) 9007199254740992.0) }}
    {{- fail (cat "config: Helm would round the value of" $key "because it is so large. Put it in"
        "quotes, or use --set-string.") }}
  {{- end }}
  {{- range $value, $pattern := $reserved }}
    {{- if regexMatch (printf "^(%s)$" $pattern) (replace "-" "." $key) }}
      {{- fail (cat "config:" $key "is managed by the chart. See" $value "in values.yaml.") }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if gt (int (get .Values.config "default.replication.factor")) $nodes }}
  {{- fail "config: default.replication.factor is greater than nodes, so topics would fail." }}
{{- end }}

{{- with .Values.tieredStorage }}
  {{- if and (not .url) (or .options .secret .metadataCredentials) }}
    {{- fail "tieredStorage has no effect without tieredStorage.url." }}
  {{- end }}
  {{- range $name, $_ := .options }}
    {{- if regexMatch "(secret|token|key|key_base64|access_key_id)$" $name }}
      {{- fail (cat "tieredStorage.options:" $name "would be readable in a ConfigMap. Put its"
          "environment variable into the Secret of tieredStorage.secret.") }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if and .Values.topics (or (hasKey .Values.config "create.topics")
    (hasKey .Values.config "create-topics")) }}
  {{- fail "config: create.topics would replace the value topics. Set only one of them." }}
{{- end }}
{{- $declared := list }}
{{- range $topic := .Values.topics }}
  {{- if has .name $declared }}
    {{- fail (cat "topics:" .name "is declared twice.") }}
  {{- end }}
  {{- $declared = append $declared .name }}
  {{- if gt (int .replicas) $nodes }}
    {{- fail (cat "topics:" .name "has more replicas than there are nodes.") }}
  {{- end }}
  {{- range $key, $setting := .config }}
    {{- if and (not (kindIs "string" $setting)) (ge (float64 $setting) 9007199254740992.0) }}
      {{- fail (cat "topics: Helm would round" $key "of" $topic.name "because it is so large. Put"
          "it in quotes.") }}
    {{- end }}
  {{- end }}
{{- end }}

{{- range $value := list "auth" "tls" }}
  {{- with get $.Values $value }}
    {{- if and .secret .disabled }}
      {{- fail (printf "%s.disabled contradicts %s.secret. Set only one of them." $value $value) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* The startup probe is a client of the listener INTERNAL. */}}
{{- $internal := dict }}
{{- range $key := list "sasl.enabled.mechanisms" "ssl.client.auth" }}
  {{- $own := get $.Values.config (print "listener.name.internal." $key) }}
  {{- $_ := $own | default (get $.Values.config $key) | toString | upper | set $internal $key }}
{{- end }}
{{- if .Values.auth.secret }}
  {{- $mechanisms := get $internal "sasl.enabled.mechanisms" }}
  {{- if and $mechanisms (not (contains "SCRAM-SHA-512" $mechanisms)) }}
    {{- fail "config: sasl.enabled.mechanisms needs SCRAM-SHA-512 for the startup probe." }}
  {{- end }}
{{- else if and .Values.tls.secret (eq (get $internal "ssl.client.auth") "REQUIRED") }}
  {{- fail (cat "config: ssl.client.auth would refuse the startup probe, which has no certificate."
      "For clients outside, set listener.name.external.ssl.client.auth.") }}
{{- end }}

{{- /* The first start stores the users, so correcting the Secret afterwards would not help. */}}
{{- if and .Release.IsInstall .Values.auth.secret }}
  {{- with lookup "v1" "Secret" .Release.Namespace .Values.auth.secret }}
    {{- $line := printf `(^|[\r\n\x{FEFF}])\s*%s[=:\s]` (regexQuoteMeta $.Values.auth.admin) }}
    {{- if not (dig "data" "users.properties" "" . | b64dec | regexMatch $line) }}
      {{- fail (cat "The Secret" .metadata.name "needs the key users.properties with a line"
          (printf "%s=PASSWORD" $.Values.auth.admin) "for the user of auth.admin.") }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if and .Values.racks.fromZones (semverCompare "<1.34.0-0" .Capabilities.KubeVersion.Version) }}
  {{- fail (cat "racks.fromZones needs Kubernetes 1.35, or 1.34 with the feature gate"
      "PodTopologyLabelsAdmission, but this is" .Capabilities.KubeVersion.Version) }}
{{- end }}

{{- with .Values.external }}
  {{- if .enabled }}
    {{- if not (or .allowInsecure (and $.Values.tls.secret $.Values.auth.secret)) }}
      {{- fail (cat "external.enabled needs tls.secret and auth.secret. On a trusted network, set"
          "external.allowInsecure instead.") }}
    {{- end }}
    {{- if and .tlsSecret (not $.Values.tls.secret) }}
      {{- fail "external.tlsSecret needs tls.secret, because all listeners have one protocol." }}
    {{- end }}
    {{- if eq .type "LoadBalancer" }}
      {{- if or (not .host) (and (gt $nodes 1) (not (contains "{node}" .host))) }}
        {{- fail (cat "external.host must give each load balancer its own name, such as"
            "broker-{node}.example.org.") }}
      {{- end }}
    {{- else if gt (add .firstNodePort $nodes) 65536 }}
      {{- fail "external.firstNodePort is too high to leave a port for each node." }}
    {{- else if .sourceRanges }}
      {{- fail "external.sourceRanges has no effect with NodePort. Use a firewall instead." }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if .Values.serviceMonitor.enabled }}
  {{- if and (or .Values.networkPolicy.enabled .Values.auth.secret)
      (not .Values.networkPolicy.metricsFrom) }}
    {{- fail "serviceMonitor.enabled needs Prometheus in networkPolicy.metricsFrom." }}
  {{- end }}
  {{- if not (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1") }}
    {{- fail (cat "serviceMonitor.enabled needs the Prometheus Operator, but the cluster has no API"
        "monitoring.coreos.com/v1. With 'helm template', name that API in --api-versions.") }}
  {{- end }}
{{- end }}
