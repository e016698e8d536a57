{{- if and (include "weir.shardCounts" . | fromJsonArray) .Values.networkPolicy.enabled }}
# Only weir's own pods reach the peer port, where they also need a peer certificate.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "weir.metadata" (list . "weir-shards" "shard") }}
spec:
  podSelector:
    matchLabels:
      {{- include "weir.labels" "shard" | nindent 6 }}
  policyTypes: ["Ingress"]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: weir
      ports:
        - port: peer
          protocol: TCP
    {{- include "weir.adminIngress" . | nindent 4 }}
{{- end }}
