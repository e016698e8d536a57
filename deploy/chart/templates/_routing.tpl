{{/* The parts of routing that other files need. */}}

{{/* The names that routing needs in the serving certificate, as a JSON list: those of a pod's aliases, and the webhook's. */}}
{{- define "weir.routedNames" -}}
{{- $name := "kubernetes.default.svc" }}
{{- $names := list $name (print $name "." .Values.routing.clusterDomain) }}
{{- if include "weir.hasWebhook" . }}
{{- $names = append $names (printf "weir-webhook.%s.svc" .Release.Namespace) }}
{{- end }}
{{- toJson $names }}
{{- end }}

{{/* Whether routed pods get kubeconfig.caBundle as weir's CA, and not ca.crt of the serving Secret. */}}
{{- define "weir.routesWithCABundle" -}}
{{- $isSelfSigned := and (include "weir.hasOwnCA" .) (eq .Values.certificates.source "selfSigned") }}
{{- if and (include "weir.hasWebhook" .) .Values.kubeconfig.caBundle (not $isSelfSigned) }}true{{ end }}
{{- end }}

{{/*
The MutatingWebhookConfiguration. Takes a dict with root and ca. If ca is empty, cert-manager fills it in. Its injector then
owns that field, which a server-side apply cannot take over, so a later ca goes through the injector too.
*/}}
{{- define "weir.webhooks" -}}
{{- $installed := lookup "admissionregistration.k8s.io/v1" "MutatingWebhookConfiguration" "" (include "weir.clusterName" (list .root "weir")) }}
{{- $wasInjected := dig "metadata" "annotations" dict $installed | keys | join " " | contains "cert-manager.io/inject-ca-from" }}
{{- $injectsCA := and .ca $wasInjected (eq .root.Values.certificates.source "certManager") }}
{{- if $injectsCA -}}
apiVersion: v1
kind: Secret
{{ include "weir.metadata" (list .root "weir-webhook-ca" "routing") }}
  annotations:
    cert-manager.io/allow-direct-injection: "true"
data:
  ca.crt: {{ print (trim .ca) "\n" | b64enc }}
---
{{ end -}}
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
{{ include "weir.clusterMetadata" (list .root "weir" "routing") }}
  annotations:
    # Keeps AKS from editing the selectors.
    admissions.enforcer/disabled: "true"
  {{- if $injectsCA }}
    cert-manager.io/inject-ca-from-secret: {{ .root.Release.Namespace }}/weir-webhook-ca
  {{- else if not .ca }}
    cert-manager.io/inject-ca-from: {{ .root.Release.Namespace }}/weir-serving-tls
  {{- end }}
# The path tells weir the namespace's label, so it need not read namespaces. A pod matches one webhook at most.
webhooks:
  {{- range $mode := list "" "preferred" "required" }}
  - name: {{ $mode | default "pod" }}.route.weir.dev
    objectSelector:
      matchExpressions:
        - key: weir.dev/route
          operator: {{ empty $mode | ternary "Exists" "DoesNotExist" }}
    {{- with $mode }}
    namespaceSelector:
      matchLabels:
        weir.dev/route: {{ . }}
      {{- /* A platform that has added exclusions owns the whole selector, and any other value is a conflict. */}}
      {{- range $installed.webhooks }}
      {{- if and (hasPrefix $mode .name) .namespaceSelector.matchExpressions }}
      matchExpressions: {{ toJson .namespaceSelector.matchExpressions }}
      {{- end }}
      {{- end }}
    {{- end }}
    rules:
      - apiGroups: [""]
        apiVersions: ["v1"]
        resources: ["pods"]
        operations: ["CREATE"]
        scope: Namespaced
    clientConfig:
      service:
        name: weir-webhook
        namespace: {{ $.root.Release.Namespace | quote }}
        port: 9443
        path: /route{{ with $mode }}/{{ . }}{{ end }}
      {{- with and (not $injectsCA) $.ca }}
      caBundle: {{ print (trim .) "\n" | b64enc }}
      {{- end }}
    admissionReviewVersions: ["v1"]
    sideEffects: None
    # weir must never keep a pod from starting.
    failurePolicy: Ignore
    timeoutSeconds: 2
    # Routes the containers that later webhooks add.
    reinvocationPolicy: IfNeeded
  {{- end }}
{{- end }}

{{/* Fails if a serving certificate of the user's cannot work for routed pods, as far as Helm can tell. */}}
{{- define "weir.validateRoutedCertificate" -}}
{{- $secret := include "weir.servingSecret" . }}
{{- if and (include "weir.hasWebhook" .) (not (include "weir.knownCA" .)) }}
{{- fail (printf "routing.enabled=true needs weir's CA, and there is no Secret %s with the key ca.crt. Give the CA with --set-file kubeconfig.caBundle=FILE." $secret) }}
{{- end }}
{{- $names := include "weir.routedNames" . | fromJsonArray }}
{{- with lookup "v1" "Secret" .Release.Namespace $secret | dig "data" "tls.crt" "" }}
{{- with include "weir.missingName" (list . $names) }}
{{- fail (printf "routing.enabled=true: the certificate in the Secret %s lacks the name %s. It needs %s." $secret . (join ", " $names)) }}
{{- end }}
{{- end }}
{{- end }}

{{/*
The first name that a certificate lacks, or nothing. Helm cannot parse a certificate, but its names are plain text in the DER
encoding. Takes (list CHAIN NAMES), with the chain in base64 as a Secret has it.
*/}}
{{- define "weir.missingName" -}}
{{- $leaf := first . | b64dec | regexFind "(?s)-----BEGIN CERTIFICATE-----.*?-----END" }}
{{- $encoded := regexReplaceAll "-----BEGIN CERTIFICATE-----|-----END|\\s" $leaf "" | b64dec }}
{{- range last . }}
{{- if not (contains (printf "%c%s" (len .) .) $encoded) }}{{ . }}{{ break }}{{ end }}
{{- end }}
{{- end }}
