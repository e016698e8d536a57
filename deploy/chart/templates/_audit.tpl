{{/* Where the audit events of `weir serve` and `weir proxy` go. */}}

{{/*
The pipe between weir and the container `audit`. The containers of a pod share /dev/shm, which outlasts their restarts.
With an emptyDir instead, `kubectl drain` would refuse to evict the pod. Only the sidecar creates the pipe's directory, so
a weir with a /dev/shm of its own fails to start, and does not write a file that nobody reads.
*/}}
{{- define "weir.auditPipe" -}}
/dev/shm/weir/audit
{{- end }}

{{/*
The audit of a workload, as YAML. `sink` is container or webhook, or empty if there are no events or extraArgs names their
sink. `args` are its flags. Takes (list $ COMPONENT). The values that `helm upgrade --reuse-values` keeps may lack these keys.
*/}}
{{- define "weir.audit" -}}
{{- $values := (first .).Values }}
{{- $extra := join " " (get $values (last .)).extraArgs }}
{{- $sink := ($values.audit).sink | default "" }}
{{- $isOff := eq (toString $values.defaultAudit) "false" }}
{{- $namesResources := regexMatch "(^| )--audit[= ]" $extra }}
{{- $namesSink := regexMatch "(^| )--audit-(log-path|webhook-config-file)[= ][^ ]" $extra }}
{{- $hasEvents := or $namesResources $namesSink (not (or $isOff (regexMatch "(^| )--no-default-audit( |$)" $extra))) }}
{{- $mirrorsSecrets := or (has "secrets" (concat $values.mirror (include "weir.preloaded" (first .) | fromJsonArray)))
  (regexMatch "(?i)(^| )--(mirror|preload)[= ]([^ ]*,)?secrets?([,: ]|$)" $extra) }}

{{- if ne (eq $sink "webhook") (not (empty ($values.audit).webhookSecret)) }}
{{- fail "audit.sink=webhook and audit.webhookSecret need each other. The latter names a Secret whose key `kubeconfig` describes the webhook." }}
{{- end }}
{{- if and $sink (not $hasEvents) }}
{{- fail "audit.sink has no effect, since the default audit is off and extraArgs has no --audit. Remove it, or set defaultAudit=true." }}
{{- end }}
{{- if and $hasEvents (not $sink) (not $namesSink) }}
{{- if $mirrorsSecrets }}
{{- fail "weir would mirror Secrets, so their reads would be in weir's audit events instead of the apiserver's. Choose where those go. audit.sink=container writes them to the log of the container `audit`: whoever may read that log sees the names of Secrets in all namespaces, and who read them. audit.sink=webhook with audit.webhookSecret=NAME sends them to a webhook. defaultAudit=false, without --audit in extraArgs, records no read from a mirror anywhere." }}
{{- end }}
{{- $sink = "container" }}
{{- end }}

{{- $args := $isOff | ternary (list "--no-default-audit") list }}
{{- if eq $sink "container" }}
{{- $args = append $args (print "--audit-log-path=" (include "weir.auditPipe" .)) }}
{{- else if eq $sink "webhook" }}
{{- $args = append $args "--audit-webhook-config-file=/etc/weir/audit-webhook/kubeconfig" }}
{{- end }}
{{- /* A sink alone would imply --audit=secrets, which takes an access review for each read of Secrets. */}}
{{- if and $sink (not $namesResources) (not $namesSink) }}
{{- $args = append $args "--audit=" }}
{{- end }}
{{- toYaml (dict "sink" $sink "args" $args) }}
{{- end }}

{{/* The container whose log has the audit events. Takes $. */}}
{{- define "weir.auditContainer" -}}
# A sidecar: the kubelet starts it before weir, and stops it after weir's last event.
- name: audit
  restartPolicy: Always
  {{- include "weir.image" . | nindent 2 }}
  args: [audit-pipe, {{ include "weir.auditPipe" . }}]
  # weir starts after this hook, so it finds the pipe.
  lifecycle:
    postStart:
      exec:
        command: [weir, audit-pipe, --create-only, {{ include "weir.auditPipe" . }}]
  # Most of the memory is for the runtime, while it starts the hook.
  resources:
    requests:
      cpu: 10m
      memory: 64Mi
    limits:
      memory: 64Mi
  {{- include "weir.confinement" . | nindent 2 }}
{{- end }}
