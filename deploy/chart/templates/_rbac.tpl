{{/* The parts that the roles share. */}}

{{/* The service account of a component. Takes (list $ COMPONENT). */}}
{{- define "weir.serviceAccount" -}}
apiVersion: v1
kind: ServiceAccount
{{ include "weir.metadata" (list (first .) (include "weir.name" (last .)) (last .)) }}
# weir's pods ask for the token themselves, so no other pod gets it by accident.
automountServiceAccountToken: false
{{- end }}

{{/* The roleRef and subjects that give a ClusterRole to components. Takes (list $ ROLE COMPONENTS). */}}
{{- define "weir.grant" -}}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "weir.clusterName" (initial .) }}
subjects:
  {{- range last . }}
  - kind: ServiceAccount
    name: {{ include "weir.name" . }}
    namespace: {{ (first $).Release.Namespace | quote }}
  {{- end }}
{{- end }}

{{/* Takes (list $ ROLE COMPONENTS). */}}
{{- define "weir.clusterRoleBinding" -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
{{ include "weir.clusterMetadata" (last . | last | append (initial .)) }}
{{ include "weir.grant" . }}
{{- end }}

{{/* A CEL expression for a request by one of some components. Takes (list $ COMPONENTS). */}}
{{- define "weir.isRequestBy" -}}
{{- range $index, $component := last . }}
{{- if $index }} || {{ end -}}
request.userInfo.username == "system:serviceaccount:{{ (first $).Release.Namespace }}:{{ include "weir.name" $component }}"
{{- end }}
{{- end }}

{{/*
The resources that weir may mirror, as a JSON list. No flag follows onDemand.events: the permission alone decides, so the value
suits an older image too. The Events of both API groups are the same objects, so either name grants both.
*/}}
{{- define "weir.mirrorable" -}}
{{- $events := list "events" "events.events.k8s.io" }}
{{- $onDemand := concat .Values.onDemand.resources .Values.onDemand.extraResources }}
{{- if ne (toString .Values.onDemand.events) "false" }}{{ $onDemand = concat $onDemand $events }}{{ end }}
{{- $names := include "weir.preloaded" . | fromJsonArray | concat (.Values.mirror | default $onDemand) }}
{{- if or (has (first $events) $names) (has (last $events) $names) }}{{ $names = concat $names $events }}{{ end }}
{{- toJson $names }}
{{- end }}

{{/* What every process reads before it mirrors a resource. */}}
{{- define "weir.discoveryRules" -}}
# Discovery: the versions of a group, the kind of a resource, and whether it can be watched.
- nonResourceURLs: ["/api/v1", "/apis/*"]
  verbs: ["get"]
# Detects the groups of aggregated API servers, which are not mirrored.
- apiGroups: ["apiregistration.k8s.io"]
  resources: ["apiservices"]
  verbs: ["get"]
# The selectable fields of custom resources.
- apiGroups: ["apiextensions.k8s.io"]
  resources: ["customresourcedefinitions"]
  verbs: ["get"]
{{- end }}
