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
---
# RBAC cannot limit a patch to one field. Without this policy, weir's account could add the EndpointSlice to any Service
# of the namespace, or claim any address with the Service's externalIPs.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: weir-tick
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: shard
spec:
  failurePolicy: Fail
  matchConstraints:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: "weir"
    resourceRules:
      - apiGroups: ["*"]
        apiVersions: ["*"]
        resources: ["*"]
        resourceNames: ["weir-tick"]
        scope: Namespaced
        operations: ["UPDATE"]
  matchConditions:
    - name: by-weir
      expression: request.userInfo.username == "system:serviceaccount:weir:weir-shard"
  variables:
    # Each comparison is made in both directions, so that it also finds a field that was removed.
    - name: both
      expression: "[[object, oldObject], [oldObject, object]]"
  validations:
    - message: weir may change only the annotation weir.dev/tick, to at most 64 characters
      reason: Forbidden
      # The apiserver itself updates managedFields and generation.
      expression: >-
        variables.both.all(pair,
          pair[0].all(key, key == "metadata" || key in pair[1] && pair[0][key] == pair[1][key]) &&
          pair[0].metadata.all(key, key in ["annotations", "managedFields", "generation"] ||
            key in pair[1].metadata && pair[0].metadata[key] == pair[1].metadata[key]) &&
          pair[0].metadata.?annotations.orValue({}).all(key, key == "weir.dev/tick" ||
            pair[0].metadata.annotations[?key] == pair[1].metadata.?annotations[?key])) &&
        size(object.metadata.?annotations[?"weir.dev/tick"].orValue("")) <= 64
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: weir-tick
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: shard
spec:
  policyName: weir-tick
  validationActions: ["Deny"]
