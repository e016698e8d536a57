{{- $component := include "weir.serving" . }}
{{- /* The forwarders hold its address. */}}
{{- $keep := and .Values.forwarder.enabled (include "weir.keep" . | fromYaml) | default dict }}
{{- $annotations := merge (dict) .Values.service.annotations $keep }}
{{- $sync := "argocd.argoproj.io/sync-options" }}
{{- if and $keep (not (get $annotations $sync | contains "Prune=false")) }}
  {{- $_ := printf "%s,Prune=false" (get $annotations $sync) | set $annotations $sync }}
{{- end -}}
# Clients connect to {{ include "weir.url" . }}.
apiVersion: v1
kind: Service
{{ include "weir.metadata" (list . "weir" $component) }}
  {{- with $annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.clusterIP }}
  clusterIP: {{ quote . }}
  {{- end }}
  {{- with include "weir.trafficDistribution" . }}
  {{ . }}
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
    {{- if and (ne (int .Values.service.port) 443) (include "weir.hasPort443" .) }}
    - name: routed
      port: 443
      targetPort: https
    {{- end }}
---
# Resolves to the ready pods, from which a new one learns the mirrors to start.
apiVersion: v1
kind: Service
{{ include "weir.metadata" (list . "weir-siblings" $component) }}
spec:
  clusterIP: None
  selector:
    {{- include "weir.labels" $component | nindent 4 }}
  ports:
    - name: admin
      port: 9090
      targetPort: admin
{{- if .Values.networkPolicy.enabled }}
{{- $servers := (include "weir.transition" . | fromYaml).servers }}
{{- range $component := $servers }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "weir.metadata" (list $ (eq $component "proxy" | ternary "weir-proxies" "weir") $component) }}
spec:
  podSelector:
    matchLabels:
      {{- include "weir.labels" $component | nindent 6 }}
  policyTypes: ["Ingress"]
  ingress:
    - ports:
        - port: https
          protocol: TCP
      {{- with $.Values.networkPolicy.clientsFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- if include "weir.hasWebhook" $ }}
    # From anywhere, since no selector matches the apiservers.
    - ports:
        - port: webhook
          protocol: TCP
    {{- end }}
    - from:
        {{- range $servers }}
        - podSelector:
            matchLabels:
              {{- include "weir.labels" . | nindent 14 }}
        {{- end }}
      ports:
        - port: admin
          protocol: TCP
    {{- include "weir.adminIngress" $ | nindent 4 }}
{{- end }}
{{- end }}
