# Ticks (--tick=weir): one object of each kind whose quiet mirrors are to be proved fresh by writing to it, and the right to
# write these objects and no others. weir creates none of them; what is not here has no ticks. A kind is added with an object
# named weir-tick that does nothing, and its resource in the ClusterRole, which is bound in one namespace only.
# Every client that watches the kind, in this namespace or in
# all, is sent the writes: at most five a second for each mirror, and only while a request waits for one.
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
  namespace: weir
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
    namespace: weir
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: weir-tick
  namespace: weir
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: shard
---
# Without a selector and an address nothing is led to it.
apiVersion: v1
kind: Service
metadata:
  name: weir-tick
  namespace: weir
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: shard
spec:
  clusterIP: None
---
# Of no Service, and without endpoints.
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: weir-tick
  namespace: weir
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: shard
addressType: IPv4
endpoints: []
