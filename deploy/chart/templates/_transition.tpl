{{/* Keeps the pods of another topology or shard count until their successors serve. A later upgrade removes them. */}}

{{/*
What this revision keeps, as YAML. The cluster is read once, so that all files agree.
  serving    the component that the Services select
  servers    the components that serve clients, or whose pods still drain and so need their rights and their shard nodes
  readers    their components that list and watch
  oldShards  the shard count with which the first replica of each shard keeps running, or 0
*/}}
{{- define "weir.transition" -}}
{{- if not .transition }}
  {{- $pods := include "weir.livePods" . | fromYamlArray }}
  {{- $new := include "weir.server" . }}
  {{- $old := eq $new "proxy" | ternary "serve" "proxy" }}
  {{- $hasOld := false }}
  {{- $ready := dict $new 0 $old 0 }}
  {{- range $pods }}
    {{- $hasOld = or $hasOld (eq .component $old) }}
    {{- /* Clients must not move to proxies that this upgrade replaces together with their shard nodes. */}}
    {{- $isOutdated := and (eq $new "proxy") (eq .component $new) (ne (int .count) (int $.Values.shard.count)) }}
    {{- if and .isReady (not $isOutdated) }}{{ $_ := set $ready .component (get $ready .component | add1) }}{{ end }}
  {{- end }}
  {{- $keepsOld := (.Values.transition).keepTopology }}
  {{- if and (not $keepsOld) (get $ready $old) (lt (get $ready $new) (int (get .Values $new).replicas)) }}
    {{- $keepsOld = lookup "v1" "Service" .Release.Namespace "weir" | dig "spec" "selector" "app.kubernetes.io/component" "" | eq $old }}
  {{- end }}
  {{- $state := dict "serving" (empty $keepsOld | ternary $new $old) "servers" (list $new) "readers" (list (include "weir.reader" .)) }}
  {{- if or $keepsOld $hasOld }}
    {{- $state = dict "serving" $state.serving "servers" (list "serve" "proxy") "readers" (list "serve" "shard") }}
  {{- end }}
  {{- $oldShards := (.Values.transition).keepShardCount | default (include "weir.oldShards" (dict "shard" .Values.shard "pods" $pods)) }}
  {{- $_ := set . "transition" (set $state "oldShards" (int $oldShards)) }}
{{- end }}
{{- toYaml .transition }}
{{- end }}

{{/* weir's pods that are ready or draining, as a YAML list. */}}
{{- define "weir.livePods" -}}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- $isReady := false }}
{{- range .status.conditions }}
  {{- if eq .type "Ready" }}{{ $isReady = eq .status "True" }}{{ end }}
{{- end }}
{{- if and (eq (dig "labels" "app.kubernetes.io/name" "" .metadata) "weir") (or $isReady .metadata.deletionTimestamp) }}
- name: {{ quote .metadata.name }}
  component: {{ get .metadata.labels "app.kubernetes.io/component" | quote }}
  shard: {{ get .metadata.labels "weir.dev/shard" | quote }}
  count: {{ toJson .spec.containers | regexFind "--shards=[0-9]+" | trimPrefix "--shards=" | quote }}
  isReady: {{ and $isReady (not .metadata.deletionTimestamp) }}
{{- end }}
{{- end }}
{{- end }}

{{/*
The count of the shard nodes that are still needed beside those of shard.count, or nothing. A proxy reads each of its shards
from a node that holds all of it, which may be a larger node of the old count. Takes a dict with shard, the values, and pods.
*/}}
{{- define "weir.oldShards" -}}
{{- $wanted := int .shard.count | toString }}
{{- $other := dict }}
{{- $readyShards := dict }}
{{- $hasProxy := false }}
{{- range .pods }}
  {{- $hasProxy = or $hasProxy (eq .component "proxy") }}
  {{- if ne .count $wanted }}{{ $_ := set $other .component .count }}
  {{- else if and .shard .isReady }}{{ $_ := set $readyShards .shard true }}{{ end }}
{{- end }}
{{- $old := or $other.proxy (and (lt (len $readyShards) (int $wanted)) $other.shard) }}
{{- if and $old $other.shard $hasProxy (gt (int .shard.replicas) 1) }}
  {{- range .pods }}
    {{- if and .shard (hasSuffix "-0" .name) (lt (int .shard) (int $old)) (ne .count $old) }}
      {{- fail (printf "shard.count: the change from %s to %s shards is not complete, so another would leave the proxies without mirrors. First upgrade with --set shard.count=%s, and wait until the shard nodes are replaced." .count $old $old) }}
    {{- end }}
  {{- end }}
  {{- $old }}
{{- end }}
{{- end }}

{{/* The component that the Services select. */}}
{{- define "weir.serving" -}}
{{ (include "weir.transition" . | fromYaml).serving }}
{{- end }}

{{/* The count that each StatefulSet of shard nodes is rendered with, as a JSON list. It is empty if there are none. */}}
{{- define "weir.shardCounts" -}}
{{- $transition := include "weir.transition" . | fromYaml }}
{{- $counts := list }}
{{- if has "shard" $transition.readers }}
  {{- range max .Values.shard.count $transition.oldShards | int | until }}
    {{- $counts = append $counts (lt . (int $.Values.shard.count) | ternary $.Values.shard.count $transition.oldShards) }}
  {{- end }}
{{- end }}
{{- toJson $counts }}
{{- end }}
