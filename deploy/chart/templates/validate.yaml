{{- /* Renders nothing. It rejects values that would install, but not do what they say. */}}
{{- /* Helm renders the files in reverse order of their names, so no other file has read a value yet. */}}
{{- include "weir.validateKeys" . }}

{{- $lists := dict "mirror" .Values.mirror "preload" (include "weir.preloaded" . | fromJsonArray)
  "onDemand.resources" .Values.onDemand.resources "onDemand.extraResources" .Values.onDemand.extraResources }}
{{- range $key, $names := $lists }}
{{- range $names }}
{{- $validate := hasPrefix "*." . | ternary "weir.validateGroup" "weir.validateResource" }}
{{- include $validate (dict "key" $key "name" . "known" (without $.Values.onDemand.resources .)) }}
{{- if and (hasPrefix "onDemand" $key) (has . (list "events" "events.events.k8s.io")) (eq (toString $.Values.onDemand.events) "false") }}
{{- fail (printf "%s names %s, but onDemand.events is false. Remove one of the two." $key .) }}
{{- end }}
{{- if and (hasPrefix "onDemand" $key) (has . (list "secrets" "leases.coordination.k8s.io")) }}
{{- fail (printf "%s: weir never mirrors %s on demand. Name it in `preload`, or in `mirror` together with every other resource to mirror." $key .) }}
{{- end }}
{{- end }}
{{- end }}
{{- if and .Values.mirror .Values.onDemand.extraResources }}
{{- fail "onDemand.extraResources has no effect while `mirror` is set. Move its resources to `mirror`." }}
{{- end }}
{{- if not (or .Values.mirror .Values.preload .Values.onDemand.resources .Values.onDemand.extraResources (ne (toString .Values.onDemand.events) "false")) }}
{{- fail "weir would have nothing to mirror. Name resources in `mirror` or in onDemand.resources." }}
{{- end }}

{{- with .Values.certificates }}
{{- if and (or .servingSecret (eq .source "existing")) (or .extraDNSNames .extraIPs .issuerRef) }}
{{- fail "certificates.extraDNSNames, extraIPs and issuerRef have no effect on a serving certificate that you provide. Remove them." }}
{{- end }}
{{- if and .issuerRef (ne .source "certManager") }}
{{- fail "certificates.issuerRef names an issuer of cert-manager. Set certificates.source=certManager, or remove it." }}
{{- end }}
{{- $ownCA := include "weir.hasOwnCA" $ | empty | ternary "" .source }}
{{- if and (without .servingCAs "weir-serving-ca") (ne $ownCA "selfSigned") }}
{{- fail "certificates.servingCAs names CAs that Helm makes, and another CA signs the serving certificate. Announce CAs in kubeconfig.caBundle instead." }}
{{- end }}
{{- if and .nameConstraints (ne $ownCA "certManager") }}
{{- fail "certificates.nameConstraints applies only to the CA that cert-manager makes for weir. Set certificates.source=certManager without issuerRef or servingSecret, or remove it." }}
{{- end }}
{{- if and (include "weir.hasWebhook" $) .issuerRef (not $.Values.kubeconfig.caBundle) }}
{{- fail "routing.enabled=true needs the CA of certificates.issuerRef, which an issuer need not put into the Secret. Give it with --set-file kubeconfig.caBundle=FILE." }}
{{- end }}
{{- if and (include "weir.routes" $) (or .servingSecret (eq .source "existing")) }}
{{- include "weir.validateRoutedCertificate" $ }}
{{- end }}
{{- end }}

{{- if and (.Values.transition).keepShardCount (or (ne .Values.topology "sharded") (lt (int .Values.shard.replicas) 2)) }}
{{- fail "transition.keepShardCount keeps one replica of each shard. It needs topology=sharded, and shard.replicas of 2 or more." }}
{{- end }}

{{- if has (int .Values.service.containerPort) (list 9090 9443) }}
{{- fail "service.containerPort: 9090 is the admin port, and 9443 the webhook's. Choose another." }}
{{- end }}

{{- range $key, $pem := dict "kubeconfig.caBundle" .Values.kubeconfig.caBundle "forwarder.clusterCA" .Values.forwarder.clusterCA }}
{{- if and $pem (or (not (contains "-----BEGIN CERTIFICATE-----" $pem)) (contains "PRIVATE KEY" $pem)) }}
{{- fail (printf "%s must hold PEM certificates and no key. Give it with --set-file %s=FILE." $key $key) }}
{{- end }}
{{- end }}

{{- if .Values.forwarder.enabled }}
{{- if not (include "weir.hasLastingCA" .) }}
{{- fail "forwarder.enabled needs a CA that lasts, and with certificates.source=selfSigned each run of `helm template` or Argo CD makes a new one. Set certificates.source to certManager or existing. For output that is applied only once, set certificates.renderOnce=true." }}
{{- end }}
{{- $secret := include "weir.servingSecret" . }}
{{- $chain := lookup "v1" "Secret" .Release.Namespace $secret | dig "data" "tls.crt" "" }}
{{- $isProvided := or .Values.certificates.servingSecret (eq .Values.certificates.source "existing") }}
{{- if and $isProvided $chain (include "weir.missingName" (list $chain (list "kubernetes.default.svc"))) }}
{{- fail (printf "forwarder.enabled: the certificate in the Secret %s lacks the name kubernetes.default.svc." $secret) }}
{{- end }}
{{- end }}

{{- /* Without the Secret, the pods would only stay in ContainerCreating. `helm template` cannot look for it. */}}
{{- if and .Values.clientCertificates.secretName (lookup "v1" "Namespace" "" "kube-system") }}
{{- $name := .Values.clientCertificates.secretName }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
{{- if not (and (get $data "client-ca.crt") (get $data "tls.crt") (get $data "tls.key")) }}
{{- $files := "--from-file client-ca.crt=/etc/kubernetes/pki/ca.crt --from-file tls.crt=/etc/kubernetes/pki/front-proxy-client.crt --from-file tls.key=/etc/kubernetes/pki/front-proxy-client.key" }}
{{- fail (printf "clientCertificates.secretName: the namespace %s has no Secret %s with the keys client-ca.crt, tls.crt and tls.key. Create the namespace, and on a control plane node of kubeadm run: kubectl --namespace %[1]s create secret generic %[2]s %s" .Release.Namespace $name $files) }}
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
