{{- $component := include "weir.reader" . }}
{{- $readers := (include "weir.transition" . | fromYaml).readers }}
{{- range $readers }}
{{ include "weir.serviceAccount" (list $ .) }}
---
{{- end }}
# What weir needs in order to mirror any resource.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "weir.clusterMetadata" (list . "weir-shard" $component) }}
rules:
  {{- include "weir.discoveryRules" . | nindent 2 }}
  # Detects an aggregated API server that takes over a group of custom resources.
  - apiGroups: ["apiregistration.k8s.io"]
    resources: ["apiservices"]
    verbs: ["watch"]
  # Notices a changed schema. Without it, the events of a custom resource wait for gets of its CRD.
  - apiGroups: ["apiextensions.k8s.io"]
    resources: ["customresourcedefinitions"]
    verbs: ["watch"]
  # The uid of kube-system identifies the cluster. Mirrors are discarded if it changes.
  - apiGroups: [""]
    resources: ["namespaces"]
    resourceNames: ["kube-system"]
    verbs: ["get"]
---
{{ include "weir.clusterRoleBinding" (list . "weir-shard" $readers) }}
---
{{- $groups := dict }}
{{- range include "weir.mirrorable" . | fromJsonArray }}
{{- $parts := splitList "." . }}
{{- $group := rest $parts | join "." }}
{{- $_ := set $groups $group (append (get $groups $group | default list) (first $parts)) }}
{{- end }}
# The resources that may be mirrored. All others are passed through.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "weir.clusterMetadata" (list . "weir-mirrored" $component) }}
rules:
  {{- range $group, $resources := $groups }}
  - apiGroups: [{{ quote $group }}]
    resources:
      {{- $resources | uniq | sortAlpha | toYaml | nindent 6 }}
    verbs: ["list", "watch"]
  {{- end }}
---
{{ include "weir.clusterRoleBinding" (list . "weir-mirrored" $readers) }}
