# A large cluster, whose mirrors do not fit into one pod. These values reserve 48 GiB and 10 cores, in 11 pods.
# The sizes are a starting point. Work out yours with "Sizing" in docs/performance.md.

topology: sharded

image:
  repository: registry.example.com/weir
  tag: local

routing:
  # Unlike `auto`, this fails where routing cannot work, as under `helm template`. For that, see gitops.yaml.
  enabled: true

shard:
  # Each shard holds a quarter of every mirror. A later change of the count takes two upgrades.
  count: 4
  # With a second replica, a shard node restarts without a list at the apiserver.
  replicas: 2
  cpu: 500m
  memory: 3Gi

proxy:
  # The proxies divide the clients among them, so add proxies for more clients, and shards for more objects.
  replicas: 3
  cpu: "2"
  # The default of localReplicas.memory grows with this.
  memory: 8Gi
  # A stopping proxy spreads the reconnects of its clients over two minutes.
  drainSeconds: 120

# Large mirrors are slow to load, so load them before the first client comes.
preload:
  - pods:protobuf
  - nodes:protobuf
  - endpointslices.discovery.k8s.io:protobuf

# Both need the Prometheus operator, and the label weir.dev/reads-metrics=true on Prometheus's namespace.
monitoring:
  serviceMonitor:
    enabled: true
    # kube-prometheus-stack selects only objects with the name of its own Helm release. Put that name into both labels.
    labels: {release: kube-prometheus-stack}
  alerts:
    enabled: true
    labels: {release: kube-prometheus-stack}
