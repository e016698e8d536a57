# Rendered by deploy/render.sh from deploy/chart/templates/namespace.yaml. Do not edit.
# Admits only pods of the restricted Pod Security profile.
apiVersion: v1
kind: Namespace
metadata:
  name: "weir"
  # Its Services would go with it, and routed pods hold their addresses.
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
  labels:
    app.kubernetes.io/name: weir
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/audit: restricted
    pod-security.kubernetes.io/warn: restricted
