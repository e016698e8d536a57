{{- if or (include "weir.servesRoutedPods" .) (include "weir.discovers" .) }}
{{- $server := include "weir.server" . }}
{{- $role := list . "weir-apiservers" $server }}
{{- $components := include "weir.discovers" . | empty | ternary (list $server) (list $server (include "weir.reader" .) | uniq) }}
# Lets weir find the apiservers. It is bound in the namespace default only.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "weir.clusterMetadata" $role }}
rules:
  - apiGroups: ["discovery.k8s.io"]
    resources: ["endpointslices"]
    verbs: ["list"]
  {{- if include "weir.hasWebhook" . }}
  - apiGroups: [""]
    resources: ["services"]
    resourceNames: ["kubernetes"]
    verbs: ["get"]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "weir.clusterMetadata" $role }}
  namespace: default
{{ include "weir.grant" $role }}
  {{- range rest $components }}
  - kind: ServiceAccount
    name: {{ include "weir.name" . }}
    namespace: {{ $.Release.Namespace | quote }}
  {{- end }}
{{- end }}
