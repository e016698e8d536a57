{{/* Certificates: which ones a release needs, and the two ways of issuing them. */}}

{{/*
The certificates to issue, as YAML: for each CA its Secrets, with their names and addresses. Any certificate of the peer CA
with a peer's name has that peer's role, so the serving certificate has a CA of its own.
*/}}
{{- define "weir.certificates" -}}
{{- if and (ne .Values.certificates.source "existing") (not .Values.certificates.servingSecret) }}
{{- $service := print "weir." .Release.Namespace }}
{{- $names := list (print $service ".svc") (print $service ".svc.cluster.local") $service "weir" "localhost" }}
{{- /* With the chart's own CA the names stay when routing is turned off, for the pods that are routed already. */}}
{{- if or (include "weir.hasOwnCA" .) (include "weir.servesRoutedPods" .) .Values.forwarder.enabled }}
{{- $names = concat $names (include "weir.routedNames" . | fromJsonArray) }}
{{- end }}
weir-serving-ca:
  weir-serving-tls:
    dnsNames: {{ concat $names .Values.certificates.extraDNSNames | uniq | toJson }}
    ipAddresses: {{ concat (list "127.0.0.1" .Values.service.clusterIP) .Values.certificates.extraIPs | compact | uniq | toJson }}
{{- end }}
{{- if and (ne .Values.certificates.source "existing") (include "weir.shardCounts" . | fromJsonArray) }}
weir-peer-ca:
  weir-proxy-tls:
    dnsNames: [proxy.weir.internal]
    ipAddresses: []
  {{- range $index, $count := include "weir.shardCounts" . | fromJsonArray }}
  weir-shard-{{ $index }}-tls:
    dnsNames: [shard.weir.internal, {{ $index }}-of-{{ $count }}.shard.weir.internal]
    ipAddresses: []
  {{- end }}
{{- end }}
{{- end }}

{{/* A Secret of type kubernetes.io/tls. Takes a dict with root, name, data, and optionally the names that it is for. */}}
{{- define "weir.tlsSecret" -}}
apiVersion: v1
kind: Secret
{{ include "weir.metadata" (list .root .name "certificates") }}
  {{- with .names }}
  annotations:
    weir.dev/names: {{ quote . }}
  {{- end }}
type: kubernetes.io/tls
data:
  {{- toYaml .data | nindent 2 }}
{{- end }}

{{/*
Self-signed CAs and their certificates. Those in the cluster are kept: a certificate is issued again only if its Secret is
missing, or its CA or names have changed. Takes a dict with root, name and certificates, and sets `pem` in it to the CAs,
of which the first signs.
*/}}
{{- define "weir.selfSigned" -}}
{{- $days := 3650 }}
{{- $namespace := .root.Release.Namespace }}
{{- $values := .root.Values.certificates }}
{{- $authorities := and (eq .name "weir-serving-ca") $values.servingCAs | default (list .name) }}
{{- $ca := "" }}
{{- $bundle := "" }}
{{- range $name := $authorities }}
{{- $authority := "" }}
{{- with (lookup "v1" "Secret" $namespace $name).data }}
{{- $authority = buildCustomCert (get . "tls.crt") (get . "tls.key") }}
{{- else }}
{{- if and (not $ca) (eq $.name "weir-serving-ca") (lookup "v1" "Secret" $namespace "weir-serving-tls") }}
{{- fail (printf "certificates.servingCAs: %s would sign before any client trusts it. Keep the present CA first in the list until the routed pods are replaced. To start anew and lock them out, delete the Secret weir-serving-tls." $name) }}
{{- end }}
{{- $authority = genCAWithKey $name $days (genPrivateKey "ecdsa") }}
{{- end }}
{{- $ca = $ca | default $authority }}
{{- $bundle = print $bundle $authority.Cert }}
---
{{ include "weir.tlsSecret" (dict "root" $.root "name" $name "data" (dict "tls.crt" (b64enc $authority.Cert) "tls.key" (b64enc $authority.Key))) }}
{{- end }}
{{- $_ := set . "pem" $bundle }}
{{- range $name, $wanted := .certificates }}
{{- $names := concat $wanted.dnsNames $wanted.ipAddresses | join "," }}
{{- $found := lookup "v1" "Secret" $namespace $name }}
{{- $data := $found.data }}
{{- $hasSameSigner := dig "data" "ca.crt" "" $found | b64dec | hasPrefix $ca.Cert }}
{{- if not (and $hasSameSigner (eq (dig "metadata" "annotations" "weir.dev/names" "" $found) $names)) }}
{{- $issued := genSignedCertWithKey $name $wanted.ipAddresses $wanted.dnsNames $days $ca (genPrivateKey "ecdsa") }}
{{- $data = dict "tls.crt" (b64enc $issued.Cert) "tls.key" (b64enc $issued.Key) }}
{{- end }}
---
{{ include "weir.tlsSecret" (dict "root" $.root "name" $name "names" $names "data" (set $data "ca.crt" (b64enc $bundle))) }}
{{- end }}
{{- end }}

{{/* cert-manager's objects for a CA and its certificates. Takes a dict with root, name and certificates. */}}
{{- define "weir.certManager" -}}
{{- $issuer := dict "name" .name "kind" "Issuer" }}
{{- if and (eq .name "weir-serving-ca") .root.Values.certificates.issuerRef }}
{{- $issuer = .root.Values.certificates.issuerRef }}
{{- else }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "weir.metadata" (list .root (print .name "-root") "certificates") }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "weir.metadata" (list .root .name "certificates") }}
spec:
  secretName: {{ .name }}
  commonName: {{ .name }}
  isCA: true
  duration: 87600h
  {{- if and (eq .name "weir-serving-ca") .root.Values.certificates.nameConstraints }}
  {{- $wanted := get .certificates "weir-serving-tls" }}
  nameConstraints:
    critical: true
    permitted:
      dnsDomains:
        {{- range $wanted.dnsNames }}
        - {{ trimPrefix "*." . | quote }}
        {{- end }}
      ipRanges:
        {{- range $wanted.ipAddresses }}
        - {{ printf "%s/%d" . (contains ":" . | ternary 128 32) | quote }}
        {{- end }}
  {{- end }}
  privateKey:
    algorithm: ECDSA
    # With the same key, a renewed CA and the copies that clients hold verify the same certificates.
    rotationPolicy: Never
  issuerRef:
    kind: Issuer
    name: {{ .name }}-root
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "weir.metadata" (list .root .name "certificates") }}
spec:
  ca:
    secretName: {{ .name }}
{{- end }}
{{- range $name, $wanted := .certificates }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "weir.metadata" (list $.root $name "certificates") }}
spec:
  secretName: {{ $name }}
  dnsNames: {{ toJson $wanted.dnsNames }}
  {{- with $wanted.ipAddresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  usages: ["digital signature", "server auth"{{ if eq $.name "weir-peer-ca" }}, "client auth"{{ end }}]
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef:
    {{- toYaml $issuer | nindent 4 }}
{{- end }}
{{- end }}
