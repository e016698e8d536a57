{{- $serving := include "weir.serving" . }}
{{- range $component := list (include "weir.server" .) $serving | uniq }}
{{- with $ }}
{{- $own := get .Values $component }}
{{- $selector := include "weir.labels" $component }}
{{- $metadata := include "weir.metadata" (list . (include "weir.name" $component) $component) }}

{{- $secrets := dict "serving" (include "weir.servingSecret" .) }}
{{- $args := list $component
  (printf "--listen=%s:%d" (include "weir.anyAddress" .) (int .Values.service.containerPort))
  "--tls-cert-file=/etc/weir/serving/tls.crt"
  "--tls-private-key-file=/etc/weir/serving/tls.key"
  (printf "--drain=%ds" (int $own.drainSeconds))
  (printf "--siblings=weir-siblings.%s.svc:9090" .Release.Namespace) }}
{{- /*
While no pod is ready, kube-proxy also uses terminating ones, until their readiness probe has failed. That takes up to 4 s from
SIGTERM, and the rest of the delay is for the change to reach every node. A preStop hook would not do: the probe succeeds during it.
*/}}
{{- $args = append $args "--shutdown-delay-duration=15s" }}
{{- if include "weir.servesRoutedPods" . }}
{{- $args = append $args (printf "--route-service=%s/weir" .Release.Namespace) }}
{{- end }}
{{- if include "weir.hasWebhook" . }}
{{- $args = concat $args (list
  (printf "--route-listen=%s:9443" (include "weir.anyAddress" .))
  (printf "--route-ca-file=/etc/weir/%s/ca.crt" (include "weir.routesWithCABundle" . | empty | ternary "serving" "ca-bundle"))
  (print "--route-cluster-domain=" .Values.routing.clusterDomain)) }}
{{- end }}
{{- if eq $component "proxy" }}
{{- $_ := set $secrets "peer" "weir-proxy-tls" }}
{{- $args = concat $args (include "weir.peerArguments" (list . .Values.shard.count) | fromYamlArray) }}
{{- with toString .Values.localReplicas.memory }}
{{- $args = append $args (print "--local-replica-memory=" .) }}
{{- end }}
{{- end }}
{{- with .Values.clientCertificates.secretName }}
{{- $_ := set $secrets "front-proxy" . }}
{{- $args = concat $args (list
  "--client-ca-file=/etc/weir/front-proxy/client-ca.crt"
  "--proxy-client-cert-file=/etc/weir/front-proxy/tls.crt"
  "--proxy-client-key-file=/etc/weir/front-proxy/tls.key") }}
{{- end }}
{{- $authorizers := .Values.localAuthorization.enabled | ternary .Values.localAuthorization.authorizers "none" }}
{{- if ne $authorizers "auto" }}
{{- $args = append $args (print "--upstream-authorizers=" $authorizers) }}
{{- end }}
{{- if .Values.localAuthorization.trustAuthorizationConfig }}
{{- if eq $authorizers "auto" }}
{{- fail "localAuthorization.trustAuthorizationConfig needs the authorizers that the file begins with. Set localAuthorization.authorizers to RBAC or Node,RBAC." }}
{{- end }}
{{- $args = append $args "--trust-authorization-config" }}
{{- end }}
{{- $audit := include "weir.audit" (list . $component) | fromYaml }}
{{- $args = concat $args $audit.args }}
{{- if eq $audit.sink "webhook" }}
{{- $_ := set $secrets "audit-webhook" .Values.audit.webhookSecret }}
{{- end }}
{{- /* These pods have no clients before the next upgrade, and must keep the mirrors of their siblings until then. */}}
{{- if and (ne $component $serving) (not (regexMatch "(^| )--idle[= ]" (join " " $own.extraArgs))) }}
{{- $args = append $args "--idle=720h" }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
{{ $metadata }}
spec:
  replicas: {{ $own.replicas }}
  # A new pod is ready before an old one stops. It may share a node with an old one, so the update needs no spare node.
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  template:
    {{- include "weir.pod" (dict "root" . "component" $component "selector" $selector "args" $args "secrets" $secrets "auditSink" $audit.sink) | nindent 4 }}
{{- if include "weir.hasBudgets" . }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ $metadata }}
{{ include "weir.budget" $selector }}
{{- end }}
{{- end }}
{{- end }}
