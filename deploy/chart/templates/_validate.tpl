{{/* Checks that values.schema.json cannot express, or cannot explain. */}}

{{/*
Fails if a key of values.yaml is missing, so that no template needs a second default. `helm upgrade --reuse-values` puts the
installed chart's defaults in place of this chart's, and null deletes a key. The schema's `required` could name no remedy.
`transition` and routing.allowLockoutInRevision are optional, since users set them for one upgrade and then remove them. So are
defaultAudit and onDemand.events, which are on unless they are false, and `audit`, `tls` and
localAuthorization.trustAuthorizationConfig, which are unset by default.
*/}}
{{- define "weir.validateKeys" -}}
{{- $keysOf := dict
  "" "topology mirror preload discoverApiservers"
  "image" "repository tag pullPolicy pullSecrets"
  "onDemand" "resources extraResources"
  "routing" "enabled webhook clusterDomain"
  "forwarder" "enabled image pullSecrets apiserver clusterCA"
  "localAuthorization" "enabled authorizers"
  "ticks" "enabled"
  "serve" "replicas cpu memory drainSeconds extraArgs"
  "proxy" "replicas cpu memory drainSeconds extraArgs"
  "localReplicas" "memory"
  "shard" "count replicas cpu memory extraArgs"
  "pods" "ipFamily fixedUser labels annotations nodeSelector tolerations affinity extraEnv extraVolumes extraVolumeMounts"
  "service" "type port containerPort preferSameZone clusterIP nodePort annotations"
  "certificates" "source servingSecret extraDNSNames extraIPs issuerRef servingCAs renderOnce nameConstraints"
  "clientCertificates" "secretName"
  "kubeconfig" "namespaces caBundle embedCA"
  "networkPolicy" "enabled clientsFrom metricsFrom"
  "flowSchema" "enabled"
  "priorityClass" "name value"
  "monitoring.serviceMonitor" "enabled interval labels"
  "monitoring.alerts" "enabled labels runbookURL"
  "monitoring.dashboard" "enabled labels"
  "namespace" "create" }}
{{- $missing := list }}
{{- range $section, $keys := $keysOf }}
  {{- $path := splitList "." $section | compact }}
  {{- $values := $.Values }}
  {{- range $path }}{{ $values = get $values . | default dict }}{{ end }}
  {{- range splitList " " $keys }}
    {{- if not (hasKey $values .) }}{{ $missing = append $missing (append $path . | join ".") }}{{ end }}
  {{- end }}
{{- end }}
{{- with $missing }}
{{- fail (printf "The values lack %s. Upgrade once with --reset-then-reuse-values in place of --reuse-values, which keeps the defaults of an older chart. If you have set such a key to null, give it a value." (join ", " .)) }}
{{- end }}
{{- end }}

{{/*
Fails unless a role can grant the resource under this name. RBAC accepts any name and grants nothing for a wrong one, and Helm
cannot resolve short names as weir does. The resources of a group with a dot are unknown here. Takes a dict with key, name
and known, the names to suggest.
*/}}
{{- define "weir.validateResource" -}}
{{- $builtIn := list
  "configmaps" "endpoints" "events" "limitranges" "namespaces" "nodes" "persistentvolumeclaims" "persistentvolumes" "pods"
  "podtemplates" "replicationcontrollers" "resourcequotas" "secrets" "serviceaccounts" "services"
  "controllerrevisions.apps" "daemonsets.apps" "deployments.apps" "replicasets.apps" "statefulsets.apps"
  "horizontalpodautoscalers.autoscaling" "cronjobs.batch" "jobs.batch" "poddisruptionbudgets.policy" }}
{{- $hasDottedGroup := regexMatch "^[a-z][-a-z0-9]*(\\.[-a-z0-9]+){2,}$" .name }}
{{- $hasVersion := regexMatch "^[^.]+\\.v[0-9]+((alpha|beta)[0-9]+)?\\." .name }}
{{- if not (or (has .name $builtIn) (and $hasDottedGroup (not $hasVersion))) }}
{{- $example := "pods, deployments.apps or ingresses.networking.k8s.io" }}
{{- range concat $builtIn .known }}
{{- if and (hasPrefix (splitList "." $.name | first | lower) .) (lt (len .) (len $example)) }}
{{- $example = . }}
{{- end }}
{{- end }}
{{- fail (printf "%s: %q is not the full name of a resource. Write the plural in lower case, with its group and without a version, such as %s." .key .name $example) }}
{{- end }}
{{- end }}

{{/*
Fails unless *.GROUP names a group of custom resources. In a built-in group, a role's * would also cover what weir must not
read, and whatever Kubernetes adds. The suffix k8s.io does not tell: the Gateway API has it too. Takes a dict with key and name.
*/}}
{{- define "weir.validateGroup" -}}
{{- $group := trimPrefix "*." .name }}
{{- $builtIn := list
  "admissionregistration" "apiextensions" "apiregistration" "authentication" "authorization" "certificates" "coordination"
  "discovery" "events" "flowcontrol.apiserver" "internal.apiserver" "lifecycle" "networking" "node" "rbac.authorization"
  "resource" "scheduling" "storage" "storagemigration" }}
{{- if ne .key "onDemand.extraResources" }}
{{- fail (printf "%s: only onDemand.extraResources takes a whole group. Name each resource of %q." .key .name) }}
{{- else if or (regexMatch "^[a-z]*$" $group) (has (trimSuffix ".k8s.io" $group) $builtIn) }}
{{- fail (printf "%s: %q is not a group of custom resources. Name each built-in resource, such as deployments.apps." .key .name) }}
{{- else if or (not (regexMatch "^[-a-z0-9]+(\\.[-a-z0-9]+)+$" $group)) (regexMatch "^v[0-9]+((alpha|beta)[0-9]+)?\\." $group) }}
{{- fail (printf "%s: %q does not name one group. Write it in lower case and without a version, such as *.cert-manager.io." .key .name) }}
{{- end }}
{{- end }}

{{/* Fails if extraArgs repeats a flag of the chart, which weir would refuse. Takes a dict with component, args and extra. */}}
{{- define "weir.validateExtraArgs" -}}
{{- range $extra := .extra }}
{{- $flag := splitList "=" $extra | first }}
{{- range rest $.args }}
{{- if eq $flag (splitList "=" . | first) }}
{{- fail (printf "%s.extraArgs: the chart already sets %s. Remove %s here, and change it in the values instead." $.component . $flag) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
