#!/usr/bin/env bash
# One node of the cluster, which control-plane.sh starts in namespaces of its own: node.sh NUMBER
set -euo pipefail
. ./machine.sh

restartable kube-proxy --kubeconfig kube-proxy.conf --proxy-mode nftables --cluster-cidr 10.244.0.0/16 --conntrack-max-per-core 0 \
  --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 &
restartable kubelet --config kubelet.yaml --kubeconfig /etc/kubernetes/kubelet.conf --node-ip "192.0.2.1$n" &
wait
