{{- /* The webhooks, the forwarder and the kubeconfigs are here because a new self-signed CA is known only in the file that creates it. */}}
{{- $ca := "" }}
{{- range $name, $certificates := include "weir.certificates" . | fromYaml }}
{{- $authority := dict "root" $ "name" $name "certificates" $certificates }}
{{- include (print "weir." $.Values.certificates.source) $authority }}
{{- if eq $name "weir-serving-ca" }}
{{- $ca = $authority.pem }}
{{- end }}
{{- end }}
{{- include "weir.refuseLockout" (dict "root" . "pem" $ca) }}

{{- if include "weir.hasWebhook" . }}
{{- $trusted := $ca }}
{{- if or (include "weir.routesWithCABundle" .) .Values.certificates.servingSecret (eq .Values.certificates.source "existing") }}
{{- $trusted = include "weir.knownCA" . }}
{{- end }}
---
{{ include "weir.webhooks" (dict "root" . "ca" $trusted) }}
{{- end }}

{{- if .Values.forwarder.enabled }}
{{- $forwarder := dict "root" . "pem" $ca "ca" ($ca | default (include "weir.knownCA" .)) }}
---
{{ include "weir.forwarder" $forwarder }}
{{- include "weir.refuseNodeLockout" $forwarder }}
{{- end }}

{{- $ca = .Values.kubeconfig.caBundle | default $ca | default (include "weir.knownCA" .) }}
{{- if $ca }}
{{- range prepend .Values.kubeconfig.namespaces .Release.Namespace | uniq }}
---
{{ include "weir.kubeconfig" (dict "root" $ "namespace" . "ca" $ca) }}
{{- end }}
{{- else if .Values.kubeconfig.namespaces }}
{{- fail (printf "kubeconfig.namespaces needs weir's CA, and there is no Secret %s with the key ca.crt yet. Give the CA with --set-file kubeconfig.caBundle=FILE, or add the namespaces with `helm upgrade` once that Secret exists." (include "weir.servingSecret" .)) }}
{{- end }}
