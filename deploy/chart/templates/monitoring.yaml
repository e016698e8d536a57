{{- with .Values.monitoring.serviceMonitor }}
{{- if .enabled }}
---
# The admin ports of all pods. They stay out of the Service `weir`, which may be exposed beyond the cluster.
apiVersion: v1
kind: Service
{{ include "weir.metadata" (list $ "weir-metrics" "metrics") }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: weir
  ports:
    - name: admin
      port: 9090
      targetPort: admin
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "weir.metadata" (list $ "weir" "metrics") }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # The alerts and the dashboard select job="weir".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "weir.labels" "metrics" | nindent 6 }}
  endpoints:
    - port: admin
      path: /metrics
      interval: {{ .interval }}
{{- end }}
{{- end }}

{{- with .Values.monitoring.alerts }}
{{- if .enabled }}
{{- /* Each release alerts on its own pods only. */}}
{{- $selector := printf "job=\"weir\", namespace=%q" $.Release.Namespace }}
{{- $rules := $.Files.Get "files/alerts.yaml" | replace "job=\"weir\"" $selector | fromYaml }}
{{- with $url := .runbookURL }}
{{- range $rules.groups }}
{{- range .rules }}
{{- $_ := set .annotations "runbook_url" (print $url "#" (lower .alert)) }}
{{- end }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "weir.metadata" (list $ "weir" "metrics") }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- toYaml $rules | nindent 2 }}
{{- end }}
{{- end }}

{{- with .Values.monitoring.dashboard }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
{{ include "weir.metadata" (list $ "weir-dashboard" "metrics") }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
data:
  weir.json: |
    {{- $.Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end }}
{{- end }}
