# single: one Deployment of `weir serve`. sharded: StatefulSets of `weir shard` behind a Deployment of `weir proxy`.
topology: single

image:
  # A chart of `make publish` names its own image. In the checkout, put the registry of your image in front of this name.
  repository: weir
  # The default is the chart's appVersion. TAG@sha256:DIGEST pins the image. Quote a tag such as 1.0.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Resources to load at the start (--mirror). weir may then read only these, and passes all others through. Write the
# plural, with the group if it has one: pods, deployments.apps.
mirror: []

# Resources to load at the start beside all others (--preload), as RESOURCE, RESOURCE:json or RESOURCE:protobuf. weir may
# read them, even Secrets.
preload: []

# While `mirror` is empty, weir may read these resources, and mirrors each when clients begin to use it.
onDemand:
  # All that the apiserver lets clients list and watch by default, except Secrets, leases, and the Events below.
  resources:
    - configmaps
    - endpoints
    - limitranges
    - namespaces
    - nodes
    - persistentvolumeclaims
    - persistentvolumes
    - pods
    - podtemplates
    - replicationcontrollers
    - resourcequotas
    - serviceaccounts
    - services
    - mutatingadmissionpolicies.admissionregistration.k8s.io
    - mutatingadmissionpolicybindings.admissionregistration.k8s.io
    - mutatingwebhookconfigurations.admissionregistration.k8s.io
    - validatingadmissionpolicies.admissionregistration.k8s.io
    - validatingadmissionpolicybindings.admissionregistration.k8s.io
    - validatingwebhookconfigurations.admissionregistration.k8s.io
    - customresourcedefinitions.apiextensions.k8s.io
    - apiservices.apiregistration.k8s.io
    - controllerrevisions.apps
    - daemonsets.apps
    - deployments.apps
    - replicasets.apps
    - statefulsets.apps
    - horizontalpodautoscalers.autoscaling
    - cronjobs.batch
    - jobs.batch
    - certificatesigningrequests.certificates.k8s.io
    - clustertrustbundles.certificates.k8s.io
    - podcertificaterequests.certificates.k8s.io
    - endpointslices.discovery.k8s.io
    - flowschemas.flowcontrol.apiserver.k8s.io
    - prioritylevelconfigurations.flowcontrol.apiserver.k8s.io
    - ingressclasses.networking.k8s.io
    - ingresses.networking.k8s.io
    - ipaddresses.networking.k8s.io
    - networkpolicies.networking.k8s.io
    - servicecidrs.networking.k8s.io
    - runtimeclasses.node.k8s.io
    - poddisruptionbudgets.policy
    - clusterrolebindings.rbac.authorization.k8s.io
    - clusterroles.rbac.authorization.k8s.io
    - rolebindings.rbac.authorization.k8s.io
    - roles.rbac.authorization.k8s.io
    - deviceclasses.resource.k8s.io
    - devicetaintrules.resource.k8s.io
    - resourceclaims.resource.k8s.io
    - resourceclaimtemplates.resource.k8s.io
    - resourceslices.resource.k8s.io
    - priorityclasses.scheduling.k8s.io
    - csidrivers.storage.k8s.io
    - csinodes.storage.k8s.io
    - csistoragecapacities.storage.k8s.io
    - storageclasses.storage.k8s.io
    - volumeattachments.storage.k8s.io
    - volumeattributesclasses.storage.k8s.io
    - storageversionmigrations.storagemigration.k8s.io
  # Added to the list above: your custom resources, and those of alpha and beta APIs that you enabled. "*.GROUP" stands for
  # all custom resources of one group, such as "*.cert-manager.io".
  extraResources: []
  # Events of both API groups, which weir mirrors only for sustained demand, such as that of job runners. false withholds the
  # permission, and their reads are passed through.
  events: true

# The label weir.dev/route, which sends new pods to weir.
routing:
  # auto: on, unless you provide the serving certificate or its issuer, or port 443 would be added to a NodePort or
  # LoadBalancer Service. true: on in those cases too. Under `helm template`, see certificates.renderOnce.
  # Turning it off stops the routing of new pods. Those that are routed already keep using weir.
  enabled: auto
  # Turn it off if the cluster bans webhooks. `weir route` then changes manifests, and the fallback still works.
  webhook: true
  clusterDomain: cluster.local
  # The one revision of the release that may lock out routed pods or the forwarder's clients. The chart's refusal names the number.
  allowLockoutInRevision: 0

# HAProxy on each node, through which kube-proxy reads from weir and falls back to the apiserver. Turning it on moves no
# client, and turning it off leaves it running: see docs/guides/kube-proxy.md.
forwarder:
  # Also preloads the resources that kube-proxy reads. A first installation, or `helm template`, needs service.clusterIP.
  enabled: false
  # Any image with `haproxy` 2.6 or later on its PATH. Prefer 3.4, which spreads the nodes over the apiserver's addresses.
  # The guide has the command that copies this image to your registry.
  image: docker.io/library/haproxy:3.4
  # Names of Secrets in kube-system.
  pullSecrets: []
  # The fallback, as https://HOST:PORT. The default is the server in the ConfigMap kube-system/kube-proxy.
  apiserver: ""
  # The PEM certificates with which clients verify the apiserver. The default is kube-system/kube-root-ca.crt.
  clusterCA: ""

# Connects to each address in the EndpointSlices of default/kubernetes (--discover-apiservers), not to its cluster IP.
# --upstream in extraArgs takes precedence.
discoverApiservers: true

# Writes an audit event for each read from a mirror, except those of kubelets and kube-proxy for resources other than Secrets.
# false sets --no-default-audit.
defaultAudit: true

# Where the audit events go. If `mirror` or `preload` names Secrets, set `sink`, or set defaultAudit to false.
audit:
  # container: the log of the container `audit` in each pod that serves clients. Its readers see the names of the objects that
  # clients read, in all namespaces. webhook: see below. Empty means container, unless extraArgs names a file or a webhook.
  sink: ""
  # With webhook: a Secret whose key `kubeconfig` describes the webhook, as for the apiserver's --audit-webhook-config-file.
  webhookSecret: ""

localAuthorization:
  # Lets weir decide most reads without an access review. It may then read /flagz and all service accounts.
  enabled: true
  # --upstream-authorizers: auto, none, RBAC or Node,RBAC. Name them only if no webhook precedes them in the apiserver.
  authorizers: auto
  # Evaluates the named authorizers even if the apiserver has an --authorization-config file, which weir cannot read.
  # true sets --trust-authorization-config. Set it only if no webhook precedes them in that file.
  trustAuthorizationConfig: false

ticks:
  # Lets weir prove quiet config maps, services and endpoint slices fresh by patching an object of its own.
  enabled: false

# The pods of the topology single.
serve:
  replicas: 2
  # The request. There is no CPU limit, since a throttled process delays every client's events.
  cpu: 250m
  # The request and the limit. weir keeps its mirrors within 80 % of it.
  memory: 2Gi
  # The time over which a stopping pod ends its watches (--drain). Before that, it is unready and serves as usual for 15 s.
  drainSeconds: 30
  extraArgs: []

# The proxies of the topology sharded. The keys are those of `serve`.
proxy:
  replicas: 2
  cpu: 250m
  memory: 2Gi
  drainSeconds: 30
  extraArgs: []

# The proxies' replicas of the mirrors that they serve most.
localReplicas:
  # The part of proxy.memory for them, such as 1Gi, and at most 80 % of it. Empty means 40 %, and 0 turns them off.
  memory: ""

# The shard nodes of the topology sharded.
shard:
  count: 4
  # Pods per shard.
  replicas: 2
  cpu: 250m
  memory: 2Gi
  extraArgs: []

# A change of `topology` or shard.count keeps the old pods until the next upgrade. `helm upgrade` finds them itself. With
# `helm template` or Argo CD, set one of these together with the change, and remove it once the new pods have rolled out.
transition:
  # The other topology keeps running, and keeps the clients.
  keepTopology: false
  # The old shard.count.
  keepShardCount: 0

# Settings of all pods but the forwarder's.
pods:
  # Empty suits IPv4, IPv6 and dual stack. IPv4 listens on that family alone, and IPv6 fails on a host without it.
  ipFamily: ""
  # Sets the user, the group and fsGroup to 65532. Turn it off where the platform assigns a user and fsGroup, as OpenShift does.
  fixedUser: true
  # Lets a drain evict one pod of a workload at a time. Turn it off if only one node can run the pods, or its drain never ends.
  disruptionBudget: true
  labels: {}
  annotations: {}
  # In a cluster with several architectures, add the image's, such as kubernetes.io/arch: amd64.
  nodeSelector:
    kubernetes.io/os: linux
  tolerations: []
  affinity: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# The Service `weir`, to which clients connect.
service:
  type: ClusterIP
  port: 443
  # The port on which the pods listen. Set 443 if your network plugin applies policies only where both ports are equal.
  containerPort: 6443
  # Sends a client to a pod in its own zone, if one is ready.
  preferSameZone: true
  # A fixed address, which is also put into the serving certificate.
  clusterIP: ""
  # A fixed port for the types NodePort and LoadBalancer.
  nodePort: 0
  annotations: {}

certificates:
  # selfSigned: Helm creates them and keeps them over upgrades. certManager: cert-manager issues and renews them.
  # existing: you create the Secrets.
  source: selfSigned
  # Your own kubernetes.io/tls Secret with the serving certificate. `source` then applies to peer certificates only.
  servingSecret: ""
  # Further names and addresses for the serving certificate, such as those of a load balancer.
  extraDNSNames: []
  extraIPs: []
  # With certManager: the issuer of the serving certificate (name, kind, group). The default is a CA of weir's own.
  issuerRef: {}
  # With selfSigned: the Secrets of the CAs that clients trust. The first signs. Add weir-serving-ca-2 to start a rotation.
  servingCAs: [weir-serving-ca]
  # With selfSigned: allows routing under `helm template`, which makes new CAs at every run. Only for output that is applied once.
  renderOnce: false
  # With certManager: limits weir's own serving CA to the names of the serving certificate.
  nameConstraints: false

# The flags of the same names at the apiserver. Empty allows all that weir has, which docs/reference/inputs.md lists.
tls:
  # VersionTLS12 or VersionTLS13.
  minVersion: ""
  # Names such as TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256. They apply to TLS 1.2 only.
  cipherSuites: []
  # Numbers, such as [23, 24] for P-256 and P-384.
  curvePreferences: []
  # The key exchanges that weir offers the apiserver. [29, 23, 24] suits a gateway that drops the post-quantum hello.
  upstreamCurvePreferences: []

clientCertificates:
  # A Secret that lets clients use certificates: client-ca.crt is the apiserver's client CA, and tls.crt and tls.key are
  # a front-proxy certificate and its key. That key can act as any user.
  secretName: ""

# The ConfigMap weir-kubeconfig, with which a pod reaches weir under its own service account.
kubeconfig:
  # Existing namespaces that get a copy, beside weir's own.
  namespaces: []
  # The PEM certificates with which clients verify weir. The default is ca.crt of the serving Secret.
  caBundle: ""
  # Puts the CA into the kubeconfig, for pods that mount only that key. Otherwise it names the file ca.crt beside it.
  embedCA: false

networkPolicy:
  enabled: true
  # The peers that may connect as clients. Empty means all.
  clientsFrom: []
  # The peers that may reach the admin port. Empty means none.
  metricsFrom:
    - namespaceSelector:
        matchLabels:
          weir.dev/reads-metrics: "true"

flowSchema:
  # Puts weir's own requests into the apiserver's priority level `system`.
  enabled: true

priorityClass:
  # An existing PriorityClass. By default the chart creates one with the value below, the highest that is allowed.
  name: ""
  value: 1000000000

monitoring:
  # A ServiceMonitor of the Prometheus operator.
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}
  # A PrometheusRule with files/alerts.yaml.
  alerts:
    enabled: false
    labels: {}
    # Where you publish docs/guides/runbook.md. Each alert then links to its section.
    runbookURL: ""
  # A ConfigMap with files/dashboard.json, for Grafana's sidecar.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"

namespace:
  # Adds the Namespace, with the restricted Pod Security profile, to the output of `helm template`. `helm install` needs
  # its namespace beforehand.
  create: false
