{{- $component := include "weir.server" . -}}
# Clients connect to {{ include "weir.url" . }}.
apiVersion: v1
kind: Service
{{ include "weir.metadata" (list . "weir" $component) }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.clusterIP }}
  clusterIP: {{ quote . }}
  {{- end }}
  selector:
    {{- include "weir.labels" $component | nindent 4 }}
  ports:
    - name: https
      port: {{ .Values.service.port }}
      targetPort: https
      {{- with .Values.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "weir.metadata" (list . (eq $component "proxy" | ternary "weir-proxies" "weir") $component) }}
spec:
  podSelector:
    matchLabels:
      {{- include "weir.labels" $component | nindent 6 }}
  policyTypes: ["Ingress"]
  ingress:
    - ports:
        - port: https
          protocol: TCP
      {{- with .Values.networkPolicy.clientsFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- include "weir.adminIngress" . | nindent 4 }}
{{- end }}
