{{/* Values that need interpreting. A condition yields "true" or nothing. */}}

{{/* Whether a CA of the chart signs the serving certificate. */}}
{{- define "weir.hasOwnCA" -}}
{{- with .Values.certificates }}
{{- if not (or (eq .source "existing") .servingSecret .issuerRef) }}true{{ end }}
{{- end }}
{{- end }}

{{/* Whether the next render has the same CA. Helm keeps its own only if it can read the cluster. */}}
{{- define "weir.hasLastingCA" -}}
{{- $isHelmsCA := and (include "weir.hasOwnCA" .) (eq .Values.certificates.source "selfSigned") }}
{{- if or (not $isHelmsCA) .Values.certificates.renderOnce (lookup "v1" "Namespace" "" "kube-system") }}true{{ end }}
{{- end }}

{{/*
With auto, routing never adds its port 443 to a Service that is reachable from outside the cluster. And it needs a CA that
outlasts a render, since a routed pod keeps its copy for life.
*/}}
{{- define "weir.routes" -}}
{{- $opensNoPort := or (eq .Values.service.type "ClusterIP") (eq (int .Values.service.port) 443) }}
{{- $enabled := toString .Values.routing.enabled }}
{{- if or (eq $enabled "true") (and (ne $enabled "false") (include "weir.hasOwnCA" .) $opensNoPort) }}
{{- if include "weir.hasLastingCA" . }}true
{{- else if eq $enabled "true" }}
{{- fail "certificates.source=selfSigned keeps its CAs by reading them from the cluster, which `helm template` and Argo CD cannot do. Every render would make new CAs and lock out the routed pods. Set certificates.source to certManager or existing, or use --dry-run=server. For output that is applied only once, set certificates.renderOnce=true." }}
{{- end }}
{{- end }}
{{- end }}

{{/* Routed pods outlive routing.enabled, so all but the webhook stays until the user deletes their Service. */}}
{{- define "weir.servesRoutedPods" -}}
{{- if or (include "weir.routes" .) (lookup "v1" "Service" .Release.Namespace "weir-preferred") }}true{{ end }}
{{- end }}

{{/* Whether the Service `weir` has the port of `required` pods. It is never published outside the cluster unasked. */}}
{{- define "weir.hasPort443" -}}
{{- $isKept := and (eq .Values.service.type "ClusterIP") (include "weir.servesRoutedPods" .) }}
{{- if or (eq (int .Values.service.port) 443) $isKept (include "weir.routes" .) }}true{{ end }}
{{- end }}

{{- define "weir.hasWebhook" -}}
{{- if and (include "weir.routes" .) .Values.routing.webhook }}true{{ end }}
{{- end }}

{{/* Only `false` turns them off, so that values without the key keep them. */}}
{{- define "weir.hasBudgets" -}}
{{- if ne (toString .Values.pods.disruptionBudget) "false" }}true{{ end }}
{{- end }}

{{/* Helm reads a tag of digits as a number, which it would print with an exponent. */}}
{{- define "weir.imageTag" -}}
{{- $tag := .Values.image.tag }}
{{- if kindIs "string" $tag }}{{ $tag | default .Chart.AppVersion }}{{ else }}{{ int64 $tag }}{{ end }}
{{- end }}

{{/* `preload`, and for the forwarder what kube-proxy reads, as a JSON list. */}}
{{- define "weir.preload" -}}
{{- $preload := .Values.preload }}
{{- if .Values.forwarder.enabled }}
{{- $preload = concat $preload (list "services:protobuf" "endpointslices.discovery.k8s.io:protobuf" "nodes:protobuf") }}
{{- if .Capabilities.APIVersions.Has "networking.k8s.io/v1/ServiceCIDR" }}
{{- $preload = append $preload "servicecidrs.networking.k8s.io:protobuf" }}
{{- end }}
{{- end }}
{{- uniq $preload | toJson }}
{{- end }}

{{/* The preloaded resources without their encodings, as a JSON list. */}}
{{- define "weir.preloaded" -}}
{{- $names := list }}
{{- range include "weir.preload" . | fromJsonArray }}
{{- $names = append $names (splitList ":" . | first) }}
{{- end }}
{{- toJson $names }}
{{- end }}

{{/* A Service's field for the zone preference. PreferClose is the name that Kubernetes knows before 1.34. */}}
{{- define "weir.trafficDistribution" -}}
{{- if .Values.service.preferSameZone -}}
trafficDistribution: {{ semverCompare ">=1.34.0-0" .Capabilities.KubeVersion.Version | ternary "PreferSameZone" "PreferClose" }}
{{- end }}
{{- end }}
