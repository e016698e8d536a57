# A managed cluster, such as EKS, AKS or GKE, in which operators and agents read from weir.
# It needs no key of the control plane: the chart makes its own CA, and pods keep their tokens.
# Next, label their namespaces: docs/guides/pods.md.

image:
  repository: registry.example.com/weir
  tag: local

serve:
  # One pod for each of three zones, since a client prefers a pod in its own zone. Each pod holds all mirrors.
  replicas: 3
  memory: 4Gi

routing:
  # Unlike `auto`, this fails where routing cannot work, as under `helm template`. For that, see gitops.yaml.
  enabled: true

# Most informers begin with a list, which a mirror serves only if it has loaded. Name the encoding that your clients ask for.
preload:
  - pods:protobuf

onDemand:
  # weir may read no custom resource unless it is named here.
  extraResources:
    - "*.cert-manager.io"

localAuthorization:
  # `auto` turns local authorization on only if the apiserver shows that this is safe. Write Node,RBAC only if your provider
  # confirms that no webhook precedes those two authorizers: weir would serve reads that such a webhook denies.
  authorizers: auto
