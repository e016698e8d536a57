{{/* The parts that all workloads share. */}}

{{/* The host with which a process listens on every interface. Without one, it listens on the families that its pod has. */}}
{{- define "weir.anyAddress" -}}
{{ get (dict "IPv4" "0.0.0.0" "IPv6" "[::]") .Values.pods.ipFamily }}
{{- end }}

{{/* The flags with which shard nodes and proxies find and trust each other, as a YAML list. Takes (list $ SHARD_COUNT). */}}
{{- define "weir.peerArguments" -}}
- --nodes-dns=weir-shards.{{ (first .).Release.Namespace }}.svc:7443
- --shards={{ last . }}
- --peer-ca=/etc/weir/peer/ca.crt
- --peer-cert=/etc/weir/peer/tls.crt
- --peer-key=/etc/weir/peer/tls.key
{{- end }}

{{/* A container's image. Takes $. */}}
{{- define "weir.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (include "weir.imageTag" .) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{- define "weir.confinement" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: ["ALL"]
{{- end }}

{{/*
A pod template. Takes a dict:
  root       $
  component  serve, proxy or shard
  selector   the labels that select the workload's pods, as YAML
  args       the subcommand and the flags that are particular to it
  secrets    the Secrets to mount, by their directory under /etc/weir
  auditSink  optional; with `container`, the pod has the container `audit`
*/}}
{{- define "weir.pod" -}}
{{- $values := .root.Values }}
{{- $own := get $values .component }}
{{- $isShard := eq .component "shard" }}
{{- $port := $isShard | ternary 7443 (int $values.service.containerPort) }}
{{- $mountsCABundle := and (not $isShard) (include "weir.routesWithCABundle" .root) }}
{{- $args := concat .args (list (printf "--admin=%s:9090" (include "weir.anyAddress" .root)) "--in-cluster") }}
{{- with $values.mirror }}
{{- $args = append $args (print "--mirror=" (join "," .)) }}
{{- end }}
{{- with include "weir.preload" .root | fromJsonArray }}
{{- $args = append $args (print "--preload=" (join "," .)) }}
{{- end }}
{{- if and $values.discoverApiservers (not (regexMatch "(^| )--upstream[= ]" (join " " $own.extraArgs))) }}
{{- $args = append $args "--discover-apiservers" }}
{{- end }}
{{- $tls := $values.tls | default dict }}
{{- $tlsFlags := dict "upstream-tls-curve-preferences" $tls.upstreamCurvePreferences }}
{{- if not $isShard }}
{{- $tlsFlags = merge $tlsFlags (dict "tls-min-version" $tls.minVersion "tls-cipher-suites" $tls.cipherSuites "tls-curve-preferences" $tls.curvePreferences) }}
{{- end }}
{{- range $flag, $value := $tlsFlags }}
{{- if $value }}{{ $args = append $args (printf "--%s=%s" $flag (join "," $value)) }}{{ end }}
{{- end }}
{{- if and $values.ticks.enabled (ne .component "proxy") }}
{{- $args = append $args (print "--tick=" .root.Release.Namespace) }}
{{- end }}
{{- $hasAuditContainer := eq (toString .auditSink) "container" }}
{{- $annotations := $hasAuditContainer | ternary (dict "kubectl.kubernetes.io/default-container" "weir") dict }}
{{- include "weir.validateExtraArgs" (dict "component" .component "args" $args "extra" $own.extraArgs) -}}
metadata:
  labels:
    {{- .selector | nindent 4 }}
    {{- with $values.pods.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with merge (dict) $values.pods.annotations $annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  serviceAccountName: {{ include "weir.name" .component }}
  automountServiceAccountToken: true
  enableServiceLinks: false
  priorityClassName: {{ $values.priorityClass.name | default (include "weir.clusterName" (list .root "weir")) }}
  {{- if $isShard }}
  # Connections get 10 s to end. The rest is for a busy node.
  terminationGracePeriodSeconds: 30
  {{- else }}
  # --shutdown-delay-duration, --drain, and time for the last connections to end.
  terminationGracePeriodSeconds: {{ add $own.drainSeconds 40 }}
  {{- end }}
  topologySpreadConstraints:
    {{- range $key := list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
    - topologyKey: {{ $key }}
      maxSkew: 1
      {{- if and $isShard (eq $key "kubernetes.io/hostname") }}
      # Replicas share a node only if there are fewer usable nodes than replicas.
      whenUnsatisfiable: DoNotSchedule
      {{- else }}
      whenUnsatisfiable: ScheduleAnyway
      {{- end }}
      nodeTaintsPolicy: Honor
      labelSelector:
        matchLabels:
          {{- $.selector | nindent 10 }}
      {{- if not $isShard }}
      # The pods that a rollout is about to remove do not count.
      matchLabelKeys: ["pod-template-hash"]
      {{- end }}
    {{- end }}
  {{- range $key := list "nodeSelector" "tolerations" "affinity" }}
  {{- with get $values.pods $key }}
  {{ $key }}:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  {{- with $values.image.pullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - name: {{ quote . }}
    {{- end }}
  {{- end }}
  securityContext:
    runAsNonRoot: true
    {{- if $values.pods.fixedUser }}
    runAsUser: 65532
    runAsGroup: 65532
    # Makes the mounted keys readable.
    fsGroup: 65532
    {{- end }}
    seccompProfile:
      type: RuntimeDefault
    {{- if lt $port 1024 }}
    # Lets weir bind its port without a capability. The restricted Pod Security profile allows it.
    sysctls:
      - name: net.ipv4.ip_unprivileged_port_start
        value: {{ quote $port }}
    {{- end }}
  {{- if $hasAuditContainer }}
  initContainers:
    {{- include "weir.auditContainer" .root | nindent 4 }}
  {{- end }}
  containers:
    - name: weir
      {{- include "weir.image" .root | nindent 6 }}
      args:
        {{- concat $args $own.extraArgs | toYaml | nindent 8 }}
      env:
        {{- if $isShard }}
        - name: POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        {{- else }}
        # With the value chart, weir's remedies name the chart's values.
        - name: WEIR_INSTALLED_FROM
          value: chart
        {{- end }}
        {{- with $values.pods.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - name: {{ $isShard | ternary "peer" "https" }}
          containerPort: {{ $port }}
        {{- if and (not $isShard) (include "weir.hasWebhook" .root) }}
        - name: webhook
          containerPort: 9443
        {{- end }}
        - name: admin
          containerPort: 9090
      startupProbe:
        httpGet:
          path: /livez
          port: admin
        periodSeconds: 1
        failureThreshold: 60
      # /livez does not depend on the apiserver, since a restart would only lose the mirrors.
      livenessProbe:
        httpGet:
          path: /livez
          port: admin
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 3
      readinessProbe:
        httpGet:
          path: /readyz{{ if not $isShard }}?serving{{ end }}
          port: admin
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 2
      # weir fills memory up to its limit, so all of it is reserved. A CPU limit would delay events and heartbeats.
      resources:
        requests:
          cpu: {{ $own.cpu }}
          memory: {{ $own.memory }}
        limits:
          memory: {{ $own.memory }}
      {{- include "weir.confinement" . | nindent 6 }}
      # Without subPath, so that renewed certificates reach the pod, where weir reloads them.
      volumeMounts:
        {{- range $directory, $_ := .secrets }}
        - name: {{ $directory }}
          mountPath: /etc/weir/{{ $directory }}
          readOnly: true
        {{- end }}
        {{- if $mountsCABundle }}
        - name: ca-bundle
          mountPath: /etc/weir/ca-bundle
          readOnly: true
        {{- end }}
        {{- with $values.pods.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    {{- range $directory, $name := .secrets }}
    - name: {{ $directory }}
      secret:
        secretName: {{ quote $name }}
        defaultMode: 0440
    {{- end }}
    {{- if $mountsCABundle }}
    - name: ca-bundle
      configMap:
        name: weir-kubeconfig
    {{- end }}
    {{- with $values.pods.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{/* The spec of a PodDisruptionBudget. Takes the selector's labels, as YAML. */}}
{{- define "weir.budget" -}}
spec:
  maxUnavailable: 1
  # No client depends on a pod that is not ready, so it must not block the drain of a node.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- . | nindent 6 }}
{{- end }}

{{/* The NetworkPolicy's rule for the admin port. Kubelets reach their own pods regardless, so probes need none. */}}
{{- define "weir.adminIngress" -}}
{{- with .Values.networkPolicy.metricsFrom -}}
- from:
    {{- toYaml . | nindent 4 }}
  ports:
    - port: admin
      protocol: TCP
{{- end }}
{{- end }}
