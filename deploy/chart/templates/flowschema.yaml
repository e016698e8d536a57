{{- if .Values.flowSchema.enabled }}
{{- $transition := include "weir.transition" . | fromYaml }}
# Puts weir's own requests into the priority level of the kubelets, whose reads and heartbeats depend on them. Requests that
# weir forwards, and reviews made with a caller's token, keep the caller's level.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: {{ include "weir.clusterName" (list . "weir") }}
  labels:
    app.kubernetes.io/name: weir
spec:
  priorityLevelConfiguration:
    name: system
  # Before the built-in schemas service-accounts (9000) and global-default (9900).
  matchingPrecedence: 1000
  # Each account is one flow, so a burst of relists fills only a few of the level's queues.
  distinguisherMethod:
    type: ByUser
  rules:
    - subjects:
        {{- range concat $transition.readers $transition.servers | uniq }}
        - kind: ServiceAccount
          serviceAccount:
            name: {{ include "weir.name" . }}
            namespace: {{ $.Release.Namespace | quote }}
        {{- end }}
      resourceRules:
        - verbs: ["*"]
          apiGroups: ["*"]
          resources: ["*"]
          namespaces: ["*"]
          clusterScope: true
      nonResourceRules:
        - verbs: ["*"]
          nonResourceURLs: ["*"]
    # The check of each new front-proxy connection, which is made as a random user in this group.
    - subjects:
        - kind: Group
          group:
            name: weir:front-proxy-check
      resourceRules:
        - verbs: ["create"]
          apiGroups: ["authentication.k8s.io"]
          resources: ["selfsubjectreviews"]
          clusterScope: true
{{- end }}
