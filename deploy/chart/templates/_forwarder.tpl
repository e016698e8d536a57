{{/*
The forwarder: HAProxy on each node, and the kubeconfig for it. They are in kube-system, since weir's namespace may not admit
the host's network, and kube-proxy mounts only from its own. A node has one port for it, so the names are fixed.
*/}}

{{/* weir's HOST:PORT. Port 443 comes first, since it stays when service.port changes. */}}
{{- define "weir.forwarderTarget" -}}
{{- $address := .Values.service.clusterIP | default (lookup "v1" "Service" .Release.Namespace "weir" | dig "spec" "clusterIP" "") }}
{{- if not $address }}
{{- fail "forwarder.enabled needs the cluster IP of the Service weir, which cannot be read. Install the chart first and set the value with `helm upgrade`, or choose the address with service.clusterIP." }}
{{- end }}
{{- contains ":" $address | ternary (printf "[%s]" $address) $address }}:{{ include "weir.hasPort443" . | empty | ternary (int .Values.service.port) 443 }}
{{- end }}

{{/* The apiserver's HOST:PORT. The keys are those of kubeadm and of EKS. */}}
{{- define "weir.forwarderBackup" -}}
{{- $url := .Values.forwarder.apiserver }}
{{- if not $url }}
  {{- $files := lookup "v1" "ConfigMap" "kube-system" "kube-proxy" | dig "data" dict }}
  {{- range (get $files "kubeconfig.conf" | default (get $files "kubeconfig") | fromYaml).clusters }}
    {{- $url = .cluster.server }}
  {{- else }}
    {{- fail "forwarder.enabled needs the apiserver's address, and no kubeconfig can be read from the ConfigMap kube-system/kube-proxy. Set forwarder.apiserver to the URL at which the nodes reach the apiserver." }}
  {{- end }}
{{- end }}
{{- $address := trimPrefix "https://" $url | trimSuffix "/" }}
{{- if not (and (hasPrefix "https://" $url) (regexMatch "^([-A-Za-z0-9.]+|\\[[0-9A-Fa-f:.]+\\])(:[0-9]+)?$" $address)) }}
{{- fail (printf "The forwarder cannot fall back to %q. Set forwarder.apiserver to a URL of the form https://HOST:PORT." $url) }}
{{- end }}
{{- $serviceIP := lookup "v1" "Service" "default" "kubernetes" | dig "spec" "clusterIP" "" }}
{{- $host := regexReplaceAll ":[0-9]+$" $address "" | trimAll "[]" }}
{{- if or (regexMatch "^(127\\.0\\.0\\.1|localhost):7443$" $address) (eq $host $serviceIP) (hasPrefix "kubernetes.default" $host) }}
{{- fail (printf "The forwarder cannot fall back to %s, which depends on the forwarder or on kube-proxy. Set forwarder.apiserver to the URL at which the kubelets reach the apiserver." $url) }}
{{- end }}
{{- $address }}{{ if not (regexMatch ":[0-9]+$" $address) }}:443{{ end }}
{{- end }}

{{- define "weir.clusterCA" -}}
{{- with .Values.forwarder.clusterCA | default (lookup "v1" "ConfigMap" "kube-system" "kube-root-ca.crt" | dig "data" "ca.crt" "") }}
{{- . }}
{{- else }}
{{- fail "forwarder.enabled needs the cluster's CA, and the ConfigMap kube-system/kube-root-ca.crt cannot be read. Give the CA with --set-file forwarder.clusterCA=FILE." }}
{{- end }}
{{- end }}

{{/* Takes the name. kube-proxy cannot reach any server without these objects, so only the user removes them. */}}
{{- define "weir.forwarderMetadata" -}}
metadata:
  name: {{ . }}
  namespace: kube-system
  labels:
    {{- include "weir.labels" "forwarder" | nindent 4 }}
  annotations:
    {{- include "weir.keep" . | nindent 4 }}
{{- end }}

{{/* A file without its comments, whose changes then restart no forwarder. */}}
{{- define "weir.withoutComments" -}}
{{ regexReplaceAll "(?m)^ *(#.*)?\n" . "" }}
{{- end }}

{{/* The script that moves a kubelet. deploy/node-script.sh writes the same. Takes a dict with root and ca. */}}
{{- define "weir.nodeScript" -}}
{{- $settings := list }}
{{- range $name, $value := dict
  "weir" (include "weir.forwarderTarget" .root) "weir_ca" .ca "image" .root.Values.forwarder.image
  "haproxy_cfg" (.root.Files.Get "files/haproxy.cfg" | include "weir.withoutComments")
  "forwarder_pod" (.root.Files.Get "files/forwarder-pod.yaml" | include "weir.withoutComments") }}
{{- $settings = append $settings (printf "%s='%s'" $name (trim $value | replace "'" "'\\''")) }}
{{- end }}
{{- .root.Files.Get "files/weir-node.sh" | replace "#SETTINGS#" (join "\n" $settings) }}
{{- end }}

{{/* Takes a dict with root and ca, weir's CAs. */}}
{{- define "weir.forwarder" -}}
{{- $values := .root.Values.forwarder }}
{{- $listen := "127.0.0.1:7443" }}
{{- $target := include "weir.forwarderTarget" .root }}
{{- $config := .root.Files.Get "files/haproxy.cfg" }}
{{- if not .ca }}
{{- fail (printf "forwarder.enabled needs weir's CA, and there is no Secret %s with the key ca.crt yet. Give the CA with --set-file kubeconfig.caBundle=FILE, or set the value with `helm upgrade` once that Secret exists." (include "weir.servingSecret" .root)) }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
{{ include "weir.forwarderMetadata" "weir-forwarder" }}
data:
  weir-ca.crt: |
    {{- trim .ca | nindent 4 }}
  haproxy.cfg: |
    {{- trim $config | nindent 4 }}
  weir-node.sh: |
    {{- include "weir.nodeScript" . | trim | nindent 4 }}
---
apiVersion: v1
kind: ConfigMap
{{ include "weir.forwarderMetadata" "weir-forwarder-kubeconfig" }}
data:
  kubeconfig: |
    apiVersion: v1
    kind: Config
    clusters:
      - name: forwarder
        cluster:
          server: https://{{ $listen }}
          tls-server-name: kubernetes.default.svc
          certificate-authority-data: {{ printf "%s\n%s\n" (include "weir.clusterCA" .root | trim) (trim .ca) | b64enc }}
    users:
      - name: pod
        user:
          tokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
    contexts:
      - name: forwarder
        context:
          cluster: forwarder
          user: pod
    current-context: forwarder
---
apiVersion: apps/v1
kind: DaemonSet
{{ include "weir.forwarderMetadata" "weir-forwarder" }}
    # For `weir doctor`, which asks weir's pods which nodes read from them.
    weir.dev/namespace: {{ quote .root.Release.Namespace }}
spec:
  # A restart ends the node's connections.
  minReadySeconds: 10
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 5%
  selector:
    matchLabels:
      {{- include "weir.labels" "forwarder" | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "weir.labels" "forwarder" | nindent 8 }}
      annotations:
        # Without the comments, and without the CAs: a forwarder that trusted a new CA before its clients do would cut
        # them off, whereas one that lacks it only falls back.
        weir.dev/config: {{ include "weir.withoutComments" $config | sha256sum | quote }}
    spec:
      hostNetwork: true
      dnsPolicy: Default
      automountServiceAccountToken: false
      enableServiceLinks: false
      priorityClassName: system-node-critical
      # A stopping HAProxy refuses new connections while it waits for the watches to end.
      terminationGracePeriodSeconds: 1
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - operator: Exists
      # Fargate runs no DaemonSets. A pod for such a node would stay pending, and hold up every rollout.
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - {key: eks.amazonaws.com/compute-type, operator: NotIn, values: [fargate]}
      {{- with $values.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: haproxy
          image: {{ quote $values.image }}
          imagePullPolicy: IfNotPresent
          command: [haproxy, -db, -f, /etc/weir-forwarder/haproxy.cfg]
          env:
            - {name: LISTEN, value: {{ quote $listen }}}
            - {name: WEIR, value: {{ quote $target }}}
            - {name: WEIR_CA, value: /etc/weir-forwarder/weir-ca.crt}
            - {name: APISERVER, value: {{ include "weir.forwarderBackup" .root | quote }}}
            # The kubeconfig has a token, which works even if the apiserver rejects weir's front-proxy certificate.
            - {name: CLIENTS, value: tokens}
          resources:
            requests:
              cpu: 10m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: config
              mountPath: /etc/weir-forwarder
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: weir-forwarder
{{- end }}
