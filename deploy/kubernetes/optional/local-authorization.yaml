# Rendered by deploy/render.sh from deploy/chart/templates/local-authorization.yaml. Do not edit.
# Lets weir decide most reads without an access review, from the RBAC objects that the role weir-proxy may read.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weir-local-authorization
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: proxy
rules:
  # Shows whether the apiserver's authorizers begin with Node and RBAC.
  - nonResourceURLs: ["/flagz"]
    verbs: ["get"]
  # Shows that a pod-bound token is still valid, without asking the apiserver.
  - apiGroups: [""]
    resources: ["serviceaccounts"]
    verbs: ["list", "watch"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weir-local-authorization
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: proxy
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weir-local-authorization
subjects:
  - kind: ServiceAccount
    name: weir-proxy
    namespace: "weir"
