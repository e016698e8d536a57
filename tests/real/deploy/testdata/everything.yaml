# Values that turn on every optional part of the chart, for either topology.
image:
  repository: team/weir
  tag: 20261227
  pullSecrets: [pull]
preload: ["secrets:protobuf", nodes]
audit:
  sink: container
routing:
  enabled: true
  clusterDomain: cluster.test
onDemand:
  extraResources: [gauges.metering.weir.test]
localAuthorization:
  authorizers: Node,RBAC
tls:
  minVersion: VersionTLS12
  cipherSuites: [TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]
  curvePreferences: [4588, 23]
  upstreamCurvePreferences: [29, 23, 24]
ticks:
  enabled: true
serve: &workload
  replicas: 3
  cpu: 1
  memory: 3Gi
  drainSeconds: 90
  extraArgs: [--idle=1h]
proxy: *workload
shard:
  count: 2
  replicas: 3
  cpu: 0.5
  extraArgs: [--idle=1h]
pods:
  ipFamily: IPv6
  labels: {team: platform}
  annotations: {owner: platform}
  nodeSelector: {kubernetes.io/arch: amd64}
  tolerations: [{key: node-role.kubernetes.io/control-plane, operator: Exists}]
  affinity:
    nodeAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - {weight: 1, preference: {matchExpressions: [{key: pool, operator: Exists}]}}
  extraEnv: [{name: WEIR_LOG, value: debug}]
  extraVolumes: [{name: scratch, emptyDir: {}}]
  extraVolumeMounts: [{name: scratch, mountPath: /var/log/weir}]
service:
  type: LoadBalancer
  port: 6443
  containerPort: 443
  clusterIP: 10.0.0.77
  nodePort: 30443
  annotations: {owner: platform}
certificates:
  extraDNSNames: [weir.cluster.test]
  extraIPs: [192.0.2.7]
clientCertificates:
  secretName: front-proxy
networkPolicy:
  clientsFrom: [{ipBlock: {cidr: 10.0.0.0/8}}]
priorityClass:
  name: system-cluster-critical
monitoring:
  serviceMonitor: {enabled: true, labels: {release: prometheus}}
  alerts: {enabled: true, labels: {release: prometheus}, runbookURL: "https://docs.weir.test/runbook.md"}
  dashboard: {enabled: true}
