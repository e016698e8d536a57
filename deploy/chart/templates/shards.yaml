{{- $oldShards := int (include "weir.transition" . | fromYaml).oldShards }}
{{- range $index, $count := include "weir.shardCounts" . | fromJsonArray }}
{{- $name := printf "weir-shard-%d" $index }}
{{- $label := printf "weir.dev/shard: \"%d\"" $index }}
{{- $selector := printf "%s\n%s" (include "weir.labels" "shard") $label }}
{{- $metadata := printf "%s\n    %s" (include "weir.metadata" (list $ $name "shard")) $label }}
{{- $secrets := dict "peer" (print $name "-tls") }}
{{- $args := list "shard"
  (printf "--shard=%d/%d" $index (int $count))
  (printf "--listen=%s:7443" (include "weir.anyAddress" $))
  (printf "--advertise=%s:7443" (eq $.Values.pods.ipFamily "IPv6" | ternary "[$(POD_IP)]" "$(POD_IP)")) }}
{{- $args = concat $args (include "weir.peerArguments" (list $ $count) | fromYamlArray) }}
---
# Each pod is a replica of the shard. It holds the shard's part of every mirror.
apiVersion: apps/v1
kind: StatefulSet
{{ $metadata }}
spec:
  replicas: {{ $.Values.shard.replicas }}
  serviceName: weir-shards
  # Replicas need not wait for each other: a new one copies a replica, or else reads from the apiserver.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    # While the number of shards changes, the first replica keeps the old one for the proxies that have it.
    rollingUpdate:
      partition: {{ lt $index $oldShards | ternary 1 0 }}
  # A restarted pod has a new address, which all peers must find before the next replica restarts. The cluster's DNS may
  # cache a response for 30 s, and weir resolves the name every 5 s.
  minReadySeconds: 45
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  template:
    {{- include "weir.pod" (dict "root" $ "component" "shard" "selector" $selector "args" $args "secrets" $secrets) | nindent 4 }}
{{- if include "weir.hasBudgets" $ }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ $metadata }}
{{ include "weir.budget" $selector }}
{{- end }}
{{- end }}
