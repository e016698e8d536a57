# Rendered by deploy/render.sh from deploy/chart/templates/ticks.yaml. Do not edit.
apiVersion: v1
kind: ConfigMap
metadata:
  name: weir-tick
  namespace: "weir"
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: shard
---
# Lets weir patch the objects named weir-tick in its own namespace, and nothing else. For ticks of another resource, add
# such an object, and the resource to this role.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weir-tick
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: shard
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
metadata:
  name: weir-tick
  namespace: "weir"
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: shard
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weir-tick
subjects:
  - kind: ServiceAccount
    name: weir-shard
    namespace: "weir"
---
# It has no selector and no address, so it carries no traffic.
apiVersion: v1
kind: Service
metadata:
  name: weir-tick
  namespace: "weir"
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: shard
spec:
  clusterIP: None
---
# It belongs to no Service.
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: weir-tick
  namespace: "weir"
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: shard
addressType: IPv4
endpoints: []
