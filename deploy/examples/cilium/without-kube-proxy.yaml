# Values for Cilium's chart in a cluster without kube-proxy. Install Cilium with them, and keep them when you add agent.yaml.

kubeProxyReplacement: true

# The apiserver's own address, never the forwarder's or weir's. The operator and the agent's init containers read from it.
# Give weir's chart the same address, as forwarder.apiserver in ../cilium.yaml.
k8sServiceHost: api.example.com
k8sServicePort: 6443
