{{- $component := include "weir.server" . -}}
{{- $servers := (include "weir.transition" . | fromYaml).servers }}
{{- $extraArgs := list }}
{{- range $servers }}
{{- $extraArgs = concat $extraArgs (get $.Values .).extraArgs }}
{{- end }}
{{- if has "proxy" $servers }}
{{ include "weir.serviceAccount" (list . "proxy") }}
---
{{- end }}
# What weir needs in order to serve clients. Callers with tokens are reviewed with their own tokens.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "weir.clusterMetadata" (list . "weir-proxy" $component) }}
rules:
  {{- include "weir.discoveryRules" . | nindent 2 }}
  {{- if or .Values.clientCertificates.secretName (contains "--client-ca-file" (join " " $extraArgs)) }}
  # Authorizes users with client certificates.
  - apiGroups: ["authorization.k8s.io"]
    resources: ["subjectaccessreviews"]
    verbs: ["create"]
  {{- end }}
  # Reauthorizes open watches as soon as RBAC changes, and is the input of local authorization.
  - apiGroups: ["rbac.authorization.k8s.io"]
    resources: ["roles", "rolebindings", "clusterroles", "clusterrolebindings"]
    verbs: ["list", "watch"]
---
{{ include "weir.clusterRoleBinding" (list . "weir-proxy" $servers) }}
