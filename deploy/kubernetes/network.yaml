# Rendered by deploy/render.sh from deploy/chart/templates/shards-network.yaml. Do not edit.
# Only weir's own pods reach the peer port, where they also need a peer certificate.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: weir-shards
  namespace: "weir"
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: shard
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: weir
      app.kubernetes.io/component: shard
  policyTypes: ["Ingress"]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: weir
      ports:
        - port: peer
          protocol: TCP
    - from:
        - namespaceSelector:
            matchLabels:
              weir.dev/reads-metrics: "true"
      ports:
        - port: admin
          protocol: TCP
