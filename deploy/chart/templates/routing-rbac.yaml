{{- if include "weir.servesRoutedPods" . }}
{{- $role := list . "weir-routing" (include "weir.server" .) }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "weir.clusterMetadata" $role }}
rules:
  # The owner of the fallback, and the addresses for a routed pod's aliases.
  - apiGroups: [""]
    resources: ["services"]
    resourceNames: ["weir-preferred"{{ if include "weir.hasWebhook" . }}, "weir"{{ end }}]
    verbs: ["get"]
  {{- if include "weir.hasWebhook" . }}
  # The cluster's CAs, which a routed pod keeps trusting.
  - apiGroups: [""]
    resources: ["configmaps"]
    resourceNames: ["kube-root-ca.crt"]
    verbs: ["get"]
  {{- end }}
  # The fallback. With a name, `create` allows only server-side apply.
  - apiGroups: ["discovery.k8s.io"]
    resources: ["endpointslices"]
    resourceNames: ["weir-preferred-apiserver"]
    verbs: ["get", "create", "patch"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "weir.metadata" $role }}
{{ include "weir.grant" (list . "weir-routing" (include "weir.transition" . | fromYaml).servers) }}
{{- end }}
