{{/* Refuses a revision that takes away a CA, a name or a port that a routed pod or a client of the forwarder holds. */}}

{{/*
Compares the next serving certificate with the installed one. Takes a dict with root and pem, the self-signed CAs if any, and
sets `next` in it to a dict:
  changesCA  whether another CA may sign
  signers    the CAs that may sign, as PEM, or nothing if they are unknown
  names      the DNS names, if the chart chooses them, and oldNames, the installed ones
  chain      otherwise the user's certificate, in base64
*/}}
{{- define "weir.compareCertificates" -}}
{{- $namespace := .root.Release.Namespace }}
{{- $secretName := include "weir.servingSecret" .root }}
{{- $secret := lookup "v1" "Secret" $namespace $secretName }}
{{- $secretCA := dig "data" "ca.crt" "" $secret | b64dec }}
{{- $names := include "weir.certificates" .root | fromYaml | dig "weir-serving-ca" "weir-serving-tls" "dnsNames" list }}
{{- $oldNames := list }}
{{- $keepsCA := false }}
{{- /* A bundle of one CA announces no other, and may be left over from the installed certificate. */}}
{{- $signers := regexFind "(?s).*BEGIN CERT.*BEGIN CERT.*" .root.Values.kubeconfig.caBundle }}

{{- if .pem }}
  {{- $signers = regexFind "(?s).*?-----END" .pem }}
  {{- $keepsCA = hasPrefix $signers $secretCA }}
  {{- $oldNames = dig "metadata" "annotations" "weir.dev/names" "" $secret | splitList "," }}
{{- else if $names }}
  {{- $issuer := .root.Values.certificates.issuerRef | default (dict "name" "weir-serving-ca") }}
  {{- $ca := lookup "v1" "Secret" $namespace "weir-serving-ca" }}
  {{- if include "weir.hasOwnCA" .root }}
    {{- /* cert-manager's Secret outlasts its Certificate, and is used again. */}}
    {{- $signers = and (dig "metadata" "annotations" "cert-manager.io/certificate-name" "" $ca) (dig "data" "tls.crt" "" $ca | b64dec) }}
  {{- end }}
  {{- with (lookup "cert-manager.io/v1" "Certificate" $namespace $secretName).spec }}
    {{- $oldNames = .dnsNames }}
    {{- $keepsCA = and (eq .issuerRef.name $issuer.name) (eq (.issuerRef.kind | default "Issuer") ($issuer.kind | default "Issuer")) }}
    {{- /* A pod's copy of a constrained CA rejects a certificate with any further name or address. */}}
    {{- $old := concat .dnsNames (.ipAddresses | default list) }}
    {{- $both := concat $old $names $.root.Values.certificates.extraIPs (list $.root.Values.service.clusterIP) | compact | uniq }}
    {{- if and (gt (len $both) (len $old)) ((lookup "cert-manager.io/v1" "Certificate" $namespace "weir-serving-ca").spec).nameConstraints }}
      {{- $keepsCA = false }}
      {{- $signers = "" }}
    {{- end }}
  {{- end }}
{{- else if and (eq $secretName "weir-serving-tls") (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $secret) .root.Release.Name) }}
  {{- /* Helm is about to delete this Secret, and its replacement is unknown. */}}
  {{- $signers = "" }}
{{- else }}
  {{- $signers = $secretCA | default $signers }}
  {{- $deployment := or (lookup "apps/v1" "Deployment" $namespace "weir") (lookup "apps/v1" "Deployment" $namespace "weir-proxy") }}
  {{- range dig "spec" "template" "spec" "volumes" list $deployment }}
    {{- if eq .name "serving" }}{{ $keepsCA = eq .secret.secretName $secretName }}{{ end }}
  {{- end }}
{{- end }}
{{- $_ := set . "next" (dict "changesCA" (not $keepsCA) "signers" $signers "names" $names "oldNames" $oldNames "chain" (dig "data" "tls.crt" "" $secret)) }}
{{- end }}

{{/* Why a routed pod would reject the next certificate, or nothing. Takes a dict with next, pod and hostnames. */}}
{{- define "weir.rejection" -}}
{{- $reason := "" }}
{{- range .hostnames }}
  {{- if and (not (has . $.next.names)) (or $.next.names (include "weir.missingName" (list $.next.chain (list .)))) }}
    {{- $reason = printf "calls the name %s, which the new certificate lacks" . }}
  {{- end }}
{{- end }}
{{- if .next.changesCA }}
  {{- range regexFindAll "BEGINCERTIFICATE-+[^-]+" (nospace .next.signers) -1 }}
    {{- if not (dig "metadata" "annotations" "weir.dev/ca-bundle" "" $.pod | nospace | contains .) }}
      {{- $reason = "does not trust the CA of the new certificate" }}
    {{- end }}
  {{- else }}
    {{- $reason = "trusts fixed CAs, and the CA of the new certificate is not known yet" }}
  {{- end }}
{{- end }}
{{- $reason }}
{{- end }}

{{/* Takes a dict with root and pem. The confirmation names a revision, so --reuse-values cannot carry it to the next. */}}
{{- define "weir.refuseLockout" -}}
{{- $release := .root.Release }}
{{- $preferred := (lookup "v1" "Service" $release.Namespace "weir-preferred").spec }}
{{- if and $preferred (ne (int .root.Values.routing.allowLockoutInRevision) $release.Revision) }}
  {{- include "weir.compareCertificates" . }}
  {{- $required := lookup "v1" "Service" $release.Namespace "weir" | dig "spec" (dict "clusterIP" "") }}
  {{- $dropsPort := false }}
  {{- range $required.ports }}
    {{- if eq (int .port) 443 }}{{ $dropsPort = not (include "weir.hasPort443" $.root) }}{{ end }}
  {{- end }}
  {{- $dropsName := false }}
  {{- range .next.oldNames }}
    {{- if and (hasPrefix "kubernetes.default.svc" .) (not (has . $.next.names)) }}{{ $dropsName = true }}{{ end }}
  {{- end }}
  {{- /* Helm cannot select or page, so it reads pods only for such a change, and one namespace at a time. */}}
  {{- if or .next.changesCA $dropsName $dropsPort }}
    {{- range (lookup "v1" "Namespace" "" "").items }}
    {{- range $pod := (lookup "v1" "Pod" .metadata.name "").items }}
    {{- $hasEnded := or .metadata.deletionTimestamp (has .status.phase (list "Succeeded" "Failed")) }}
    {{- range .spec.hostAliases }}
      {{- if and (not $hasEnded) (has .ip (list $preferred.clusterIP $required.clusterIP)) (has "kubernetes.default.svc" .hostnames) }}
        {{- $portReason := and $dropsPort (eq .ip $required.clusterIP) "calls port 443, which an external Service keeps only with routing.enabled=true" }}
        {{- with or $portReason (include "weir.rejection" (dict "next" $.next "pod" $pod "hostnames" .hostnames)) }}
          {{- fail (printf "This would lock out routed pods: %s/%s %s. First turn routing off and replace them, or see \"Upgrades and routed pods\" in the chart's README. To go ahead regardless, add --set routing.allowLockoutInRevision=%d." $pod.metadata.namespace $pod.metadata.name . $release.Revision) }}
        {{- end }}
      {{- end }}
    {{- end }}
    {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Refuses a signing CA that a running client of the forwarder has not read: a restarted forwarder would keep it at a weir that it
rejects. Takes a dict with root, pem, and ca, the CAs for the forwarder.
*/}}
{{- define "weir.refuseNodeLockout" -}}
{{- $kubeconfig := lookup "v1" "ConfigMap" "kube-system" "weir-forwarder-kubeconfig" }}
{{- if and $kubeconfig (ne (int .root.Values.routing.allowLockoutInRevision) .root.Release.Revision) }}
  {{- include "weir.compareCertificates" . }}
  {{- $trusted := regexFind "certificate-authority-data: .*" $kubeconfig.data.kubeconfig | splitList " " | last | b64dec | nospace }}
  {{- if or .next.changesCA (not (contains (nospace .ca) $trusted)) }}
    {{- $isAnnounced := true }}
    {{- range regexFindAll "BEGINCERTIFICATE-+[^-]+" (nospace .next.signers) -1 }}
      {{- $isAnnounced = and $isAnnounced (contains . $trusted) }}
    {{- else }}
      {{- $isAnnounced = not $.next.changesCA }}
    {{- end }}
    {{- $written := "" }}
    {{- range $kubeconfig.metadata.managedFields }}
      {{- if and (hasKey .fieldsV1 "f:data") (gt .time $written) }}{{ $written = .time }}{{ end }}
    {{- end }}
    {{- range (lookup "v1" "Pod" "kube-system" "").items }}
      {{- $isClient := and (toJson .spec.volumes | contains "\"weir-forwarder-kubeconfig\"") (not .metadata.deletionTimestamp) }}
      {{- if and $isClient (or (not $isAnnounced) (and $.next.changesCA (lt .metadata.creationTimestamp $written))) }}
        {{- fail (printf "This would lock out the forwarder's clients: kube-system/%s has not read the CA of the new certificate. Announce the CA and restart the clients, or move them back first: see docs/guides/kube-proxy.md. To go ahead regardless, add --set routing.allowLockoutInRevision=%d." .metadata.name $.root.Release.Revision) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
