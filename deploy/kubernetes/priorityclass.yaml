# Rendered by deploy/render.sh from deploy/chart/templates/priorityclass.yaml. Do not edit.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: weir
  labels:
    app.kubernetes.io/name: weir
value: 1000000000
description: Schedules weir before the pods that read through it, and evicts it after them.
