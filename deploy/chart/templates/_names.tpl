{{/* Names and labels. A namespace holds one release, so namespaced objects have fixed names. */}}

{{/* The name of a cluster-scoped object, unique to the release's namespace. Takes (list $ NAME). */}}
{{- define "weir.clusterName" -}}
{{- $namespace := (first .).Release.Namespace -}}
{{ last . }}{{ if ne $namespace "weir" }}-{{ $namespace }}{{ end }}
{{- end }}

{{/* The component that serves clients, which is also its subcommand and its key in the values. */}}
{{- define "weir.server" -}}
{{ eq .Values.topology "sharded" | ternary "proxy" "serve" }}
{{- end }}

{{/* The component that lists and watches the apiserver. */}}
{{- define "weir.reader" -}}
{{ eq .Values.topology "sharded" | ternary "shard" "serve" }}
{{- end }}

{{/* The name of a component's service account, and of its Deployment. Takes the component. */}}
{{- define "weir.name" -}}
{{ eq . "serve" | ternary "weir" (print "weir-" .) }}
{{- end }}

{{/* The labels of a component, which also select its pods. Takes the component. */}}
{{- define "weir.labels" -}}
app.kubernetes.io/name: weir
app.kubernetes.io/component: {{ . }}
{{- end }}

{{/* The metadata of a namespaced object. Takes (list $ NAME COMPONENT). */}}
{{- define "weir.metadata" -}}
metadata:
  name: {{ index . 1 }}
  namespace: {{ (first .).Release.Namespace | quote }}
  labels:
    {{- include "weir.labels" (last .) | nindent 4 }}
{{- end }}

{{/* The metadata of a cluster-scoped object. Takes (list $ NAME COMPONENT). */}}
{{- define "weir.clusterMetadata" -}}
metadata:
  name: {{ include "weir.clusterName" (initial .) }}
  labels:
    {{- include "weir.labels" (last .) | nindent 4 }}
{{- end }}

{{- define "weir.servingSecret" -}}
{{ .Values.certificates.servingSecret | default "weir-serving-tls" }}
{{- end }}

{{/* The URL of the Service for clients. */}}
{{- define "weir.url" -}}
https://weir.{{ .Release.Namespace }}.svc{{ if ne (int .Values.service.port) 443 }}:{{ .Values.service.port }}{{ end }}
{{- end }}

{{/* The annotations of an object that Helm and Argo CD must leave in place when the chart no longer has it. */}}
{{- define "weir.keep" -}}
helm.sh/resource-policy: keep
argocd.argoproj.io/sync-options: Prune=false
{{- end }}
