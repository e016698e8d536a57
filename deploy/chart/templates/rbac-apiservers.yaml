{{- if or (include "weir.servesRoutedPods" .) .Values.discoverApiservers }}
{{- $transition := include "weir.transition" . | fromYaml }}
{{- $role := list . "weir-apiservers" (include "weir.server" .) }}
{{- $components := .Values.discoverApiservers | ternary (concat $transition.servers $transition.readers | uniq) $transition.servers }}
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
{{ include "weir.grant" (list . "weir-apiservers" $components) }}
{{- end }}
