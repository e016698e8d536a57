# A cluster whose Cilium agents read from weir, with or without kube-proxy. These are the values for weir's chart, and move no agent.
# Install Cilium first, since weir's pods need its network. Then install weir, and then move the agents with cilium/agent.yaml.
# Remove them in the reverse order. docs/guides/node-agents.md has the commands.

image:
  repository: registry.example.com/weir
  tag: local

serve:
  # At least two, or one crash sends every agent to the apiserver.
  replicas: 2
  memory: 4Gi

onDemand:
  extraResources:
    - "*.cilium.io"

# The agents' watches, in the encodings that they ask for. With these loaded, the first rollout is cheap too.
# Secrets are left out, so weir may not read them. An agent also watches one ConfigMap, which starts a mirror of all ConfigMaps.
preload:
  - services:protobuf
  - endpointslices.discovery.k8s.io:protobuf
  - nodes:protobuf
  - pods:protobuf
  - namespaces:protobuf
  - networkpolicies.networking.k8s.io:protobuf
  - ciliumnodes.cilium.io:json
  - ciliumendpoints.cilium.io:json
  - ciliumidentities.cilium.io:json
  - ciliumnetworkpolicies.cilium.io:json
  - ciliumclusterwidenetworkpolicies.cilium.io:json
  - ciliumcidrgroups.cilium.io:json
  - ciliumpodippools.cilium.io:json
  # Cilium defines the kinds below only with the feature that the comment names. weir mirrors each once it is defined, and reports
  # it as missing until then. Remove those that you will not use.
  # ciliumEndpointSlice.enabled
  - ciliumendpointslices.cilium.io:json
  # egressGateway.enabled
  - ciliumegressgatewaypolicies.cilium.io:json
  # localRedirectPolicies.enabled
  - ciliumlocalredirectpolicies.cilium.io:json
  # envoyConfig.enabled, ingressController.enabled or gatewayAPI.enabled
  - ciliumenvoyconfigs.cilium.io:json
  - ciliumclusterwideenvoyconfigs.cilium.io:json

service:
  # The forwarders need weir's address at the first installation. Choose a free one of the Service range, here 10.96.0.0/12.
  clusterIP: 10.96.0.20

# An agent makes the network through which it reaches weir, so it needs the forwarder's fallback to the apiserver.
forwarder:
  enabled: true
  # Your copy of the image. A new node has no pod network until it has pulled this image.
  image: registry.example.com/haproxy:3.4
  # With kube-proxy, the chart reads the apiserver's address from kube-proxy's ConfigMap. Without kube-proxy, name the address
  # that Cilium has in k8sServiceHost and k8sServicePort:
  # apiserver: https://api.example.com:6443
