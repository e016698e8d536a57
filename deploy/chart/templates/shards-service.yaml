{{- if include "weir.shardCounts" . | fromJsonArray }}
# Resolves to the pods of all shards. Each process asks the nodes that it finds which shard they hold.
apiVersion: v1
kind: Service
{{ include "weir.metadata" (list . "weir-shards" "shard") }}
spec:
  clusterIP: None
  # A node may need the others to become ready, so nodes that start together would otherwise wait for each other.
  publishNotReadyAddresses: true
  selector:
    {{- include "weir.labels" "shard" | nindent 4 }}
  ports:
    - name: peer
      port: 7443
      targetPort: peer
{{- end }}
