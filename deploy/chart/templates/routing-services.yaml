{{- $component := include "weir.serving" . }}
{{- if include "weir.servesRoutedPods" . }}
# For pods with weir.dev/route=preferred. weir adds an EndpointSlice with the apiservers, which kube-proxy uses while no pod
# is ready. That slice is not in the chart, since an upgrade would reset it.
apiVersion: v1
kind: Service
{{ include "weir.metadata" (list . "weir-preferred" $component) }}
  # Running pods hold its address, also after a rollback, an uninstall, or a render that cannot read the cluster.
  annotations:
    {{- include "weir.keep" . | nindent 4 }}
spec:
  {{- with include "weir.trafficDistribution" . }}
  {{ . }}
  {{- end }}
  selector:
    {{- include "weir.labels" $component | nindent 4 }}
  ports:
    - name: https
      port: 443
      targetPort: https
{{- end }}
{{- if include "weir.hasWebhook" . }}
---
# Apart from the Service `weir`, which may be reachable from outside the cluster.
apiVersion: v1
kind: Service
{{ include "weir.metadata" (list . "weir-webhook" $component) }}
spec:
  selector:
    {{- include "weir.labels" $component | nindent 4 }}
  ports:
    - name: webhook
      port: 9443
      targetPort: webhook
{{- end }}
