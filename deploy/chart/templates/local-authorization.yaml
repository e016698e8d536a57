{{- if and .Values.localAuthorization.enabled (ne .Values.localAuthorization.authorizers "none") }}
{{- $role := list . "weir-local-authorization" (include "weir.server" .) }}
# Lets weir decide most reads without an access review, from the RBAC objects that the role weir-proxy may read.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "weir.clusterMetadata" $role }}
rules:
  # Shows whether the apiserver's authorizers begin with Node and RBAC.
  - nonResourceURLs: ["/flagz"]
    verbs: ["get"]
  # Shows that a pod-bound token is still valid, without asking the apiserver.
  - apiGroups: [""]
    resources: ["serviceaccounts"]
    verbs: ["list", "watch"]
---
{{ include "weir.clusterRoleBinding" (list . "weir-local-authorization" (include "weir.transition" . | fromYaml).servers) }}
{{- end }}
