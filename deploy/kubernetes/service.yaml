# Rendered by deploy/render.sh from deploy/chart/templates/shards-service.yaml. Do not edit.
# Resolves to the pods of all shards. Each process asks the nodes that it finds which shard they hold.
apiVersion: v1
kind: Service
metadata:
  name: weir-shards
  namespace: "weir"
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: shard
spec:
  clusterIP: None
  # A node may need the others to become ready, so nodes that start together would otherwise wait for each other.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: shard
  ports:
    - name: peer
      port: 7443
      targetPort: peer
