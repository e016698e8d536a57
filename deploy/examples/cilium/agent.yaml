# Values for Cilium's chart, which move its agents to weir's forwarder. Add them to your own values once weir runs with
# ../cilium.yaml: an agent's pod cannot start without the ConfigMap below. Cilium must run in kube-system, where that ConfigMap is.
# Helm replaces a list as a whole, so merge these four lists with any that you have. docs/guides/node-agents.md has the commands.

# The operator and the agent's init containers keep reading from the apiserver. Do not use kubeConfigPath or extraConfig, which
# reach the operator too. Do not set k8s.apiServerURLs, which takes the agent off the forwarder.
extraArgs:
  - --k8s-kubeconfig-path=/etc/weir/kubeconfig

extraVolumes:
  - name: weir
    configMap:
      name: weir-forwarder-kubeconfig

extraVolumeMounts:
  - name: weir
    mountPath: /etc/weir
    readOnly: true

# By default the agent starts with streaming lists, for each of which weir must first prove its mirror fresh at the apiserver. With
# this, it lists with resourceVersion=0, which mirrors serve at once. Its watches then bring the changes that those lists lack.
extraEnv:
  - name: KUBE_FEATURE_WatchListClient
    value: "false"
