{{- if not .Values.priorityClass.name }}
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: {{ include "weir.clusterName" (list . "weir") }}
  labels:
    app.kubernetes.io/name: weir
value: {{ int .Values.priorityClass.value }}
description: Schedules weir before the pods that read through it, and evicts it after them.
{{- end }}
