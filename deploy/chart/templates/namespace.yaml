{{- if .Values.namespace.create }}
# Admits only pods of the restricted Pod Security profile.
apiVersion: v1
kind: Namespace
metadata:
  name: {{ .Release.Namespace | quote }}
  # Its Services would go with it, and routed pods hold their addresses.
  annotations:
    {{- include "weir.keep" . | nindent 4 }}
  labels:
    app.kubernetes.io/name: weir
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/audit: restricted
    pod-security.kubernetes.io/warn: restricted
{{- end }}
