{{- /* Renders nothing. It rejects values that would install, but not do what they say. */}}
{{- $lists := dict "mirror" .Values.mirror "onDemand.resources" .Values.onDemand.resources "onDemand.extraResources" .Values.onDemand.extraResources }}
{{- range $key, $names := $lists }}
{{- range $names }}
{{- include "weir.validateResource" (dict "key" $key "name" . "known" (without $.Values.onDemand.resources .)) }}
{{- if has . (list "events" "events.events.k8s.io") }}
{{- fail (printf "%s: weir never mirrors events. Remove %s." $key .) }}
{{- end }}
{{- if and (ne $key "mirror") (has . (list "secrets" "leases.coordination.k8s.io")) }}
{{- fail (printf "%s: weir never mirrors %s on demand. Name it in `mirror`, together with every other resource to mirror." $key .) }}
{{- end }}
{{- end }}
{{- end }}
{{- if and .Values.mirror .Values.onDemand.extraResources }}
{{- fail "onDemand.extraResources has no effect while `mirror` is set. Move its resources to `mirror`." }}
{{- end }}
{{- if not (or .Values.mirror .Values.onDemand.resources .Values.onDemand.extraResources) }}
{{- fail "weir would have nothing to mirror. Name resources in `mirror` or in onDemand.resources." }}
{{- end }}

{{- with .Values.certificates }}
{{- if and (or .servingSecret (eq .source "existing")) (or .extraDNSNames .extraIPs .issuerRef) }}
{{- fail "certificates.extraDNSNames, extraIPs and issuerRef have no effect on a serving certificate that you provide. Remove them." }}
{{- end }}
{{- if and .issuerRef (ne .source "certManager") }}
{{- fail "certificates.issuerRef names an issuer of cert-manager. Set certificates.source=certManager, or remove it." }}
{{- end }}
{{- end }}

{{- with .Values.kubeconfig.caBundle }}
{{- if or (not (contains "-----BEGIN CERTIFICATE-----" .)) (contains "PRIVATE KEY" .) }}
{{- fail "kubeconfig.caBundle must hold PEM certificates and no key. Give it with --set-file kubeconfig.caBundle=FILE." }}
{{- end }}
{{- end }}

{{- if and .Values.service.nodePort (eq .Values.service.type "ClusterIP") }}
{{- fail "service.nodePort needs service.type NodePort or LoadBalancer." }}
{{- end }}

{{- range list "app.kubernetes.io/name" "app.kubernetes.io/component" "weir.dev/shard" }}
{{- if hasKey $.Values.pods.labels . }}
{{- fail (printf "pods.labels: the chart selects its pods by %s. Use another label." .) }}
{{- end }}
{{- end }}
