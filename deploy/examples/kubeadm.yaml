# A kubeadm cluster whose kubelets and kube-proxy read from weir.
# These values move no node. docs/guides/kubeadm.md installs them, and then moves the nodes.

image:
  repository: registry.example.com/weir
  tag: local

serve:
  # At least two, or one crash sends every kubelet to the apiserver.
  replicas: 2
  memory: 4Gi

# Kubelets have client certificates. Create this Secret in weir's namespace first, from these files of /etc/kubernetes/pki:
#   client-ca.crt  ca.crt
#   tls.crt        front-proxy-client.crt
#   tls.key        front-proxy-client.key
# The certificate lasts a year, and kubeadm does not renew the Secret. docs/guides/kubeadm.md has the commands.
clientCertificates:
  secretName: weir-front-proxy

# The alert WeirCertificateExpiring warns 30 days before that certificate expires. With the Prometheus operator, copy the block
# `monitoring` of sharded.yaml. Otherwise load deploy/chart/files/alerts.yaml into your own monitoring.

# The front-proxy key can act as any user, so keep it on the nodes that have it anyway. They need room for weir's memory.
pods:
  nodeSelector:
    node-role.kubernetes.io/control-plane: ""
  tolerations:
    - {key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule}
  # With one control plane node, a budget would block its drain. The nodes fall back to the apiserver while weir has no pod.
  disruptionBudget: false

# Kubelets read protobuf. The forwarder adds what kube-proxy reads.
# Before you add secrets:protobuf, read "Mirrored Secrets" in docs/design/security.md, and choose audit.sink.
preload:
  - pods:protobuf
  - configmaps:protobuf

localAuthorization:
  # kubeadm's default, which weir cannot see by itself before Kubernetes 1.36. Where /flagz shows other authorizers, weir
  # goes by those, and where it shows an --authorization-config file, weir evaluates none. Remove it if you have changed the
  # authorizers.
  authorizers: Node,RBAC

service:
  # The forwarders need weir's address at the first installation. Choose a free one of the Service range, here 10.96.0.0/12.
  clusterIP: 10.96.0.20

# The chart reads the apiserver's address and the cluster's CA from kubeadm's ConfigMaps.
forwarder:
  enabled: true
  # Your copy of the image.
  image: registry.example.com/haproxy:3.4
