{{- if .Values.ticks.enabled }}
{{- $tick := list . "weir-tick" (include "weir.reader" .) }}
# Lets weir patch the objects named weir-tick in its own namespace, and nothing else. For ticks of another resource, add
# such an object, and the resource to this role.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "weir.clusterMetadata" $tick }}
rules:
  - apiGroups: [""]
    resources: ["configmaps", "services"]
    resourceNames: ["weir-tick"]
    verbs: ["patch"]
  - apiGroups: ["discovery.k8s.io"]
    resources: ["endpointslices"]
    resourceNames: ["weir-tick"]
    verbs: ["patch"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "weir.metadata" $tick }}
{{ include "weir.grant" $tick }}
---
apiVersion: v1
kind: ConfigMap
{{ include "weir.metadata" $tick }}
---
# It has no selector and no address, so it carries no traffic.
apiVersion: v1
kind: Service
{{ include "weir.metadata" $tick }}
spec:
  clusterIP: None
---
# It belongs to no Service.
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
{{ include "weir.metadata" $tick }}
addressType: IPv4
endpoints: []
{{- end }}
