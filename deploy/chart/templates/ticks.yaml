{{- if .Values.ticks.enabled }}
{{- $tick := list . "weir-tick" (include "weir.reader" .) }}
{{- $readers := (include "weir.transition" . | fromYaml).readers }}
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
{{ include "weir.grant" (list . "weir-tick" $readers) }}
---
# RBAC cannot limit a patch to one field. Without this policy, weir's account could add the EndpointSlice to any Service
# of the namespace, or claim any address with the Service's externalIPs.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
{{ include "weir.clusterMetadata" $tick }}
spec:
  failurePolicy: Fail
  matchConstraints:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}
    resourceRules:
      - apiGroups: ["*"]
        apiVersions: ["*"]
        resources: ["*"]
        resourceNames: ["weir-tick"]
        scope: Namespaced
        operations: ["UPDATE"]
  matchConditions:
    - name: by-weir
      expression: {{ include "weir.isRequestBy" (list . $readers) }}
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
{{ include "weir.clusterMetadata" $tick }}
spec:
  policyName: {{ include "weir.clusterName" (initial $tick) }}
  validationActions: ["Deny"]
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
