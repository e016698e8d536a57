# Rendered by deploy/render.sh from deploy/chart/templates/rbac-server.yaml. Do not edit.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: weir-proxy
  namespace: "weir"
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: proxy
# weir's pods ask for the token themselves, so no other pod gets it by accident.
automountServiceAccountToken: false
---
# What weir needs in order to serve clients. Callers with tokens are reviewed with their own tokens.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weir-proxy
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: proxy
rules:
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
  # Reauthorizes open watches as soon as RBAC changes, and is the input of local authorization.
  - apiGroups: ["rbac.authorization.k8s.io"]
    resources: ["roles", "rolebindings", "clusterroles", "clusterrolebindings"]
    verbs: ["list", "watch"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weir-proxy
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: proxy
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weir-proxy
subjects:
  - kind: ServiceAccount
    name: weir-proxy
    namespace: "weir"
