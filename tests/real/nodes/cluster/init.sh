#!/usr/bin/env bash
# The first process of a machine, which machines.sh starts in namespaces of its own: init.sh NUMBER
# Together with bin/systemctl, it runs the kubelet as kubeadm's systemd unit does.
set -euo pipefail
. ./machine.sh
touch booted
while sleep 0.3; do
  [ -e /var/lib/kubelet.enabled ] || continue
  (
    . /var/lib/kubelet/kubeadm-flags.env
    # shellcheck disable=SC2086
    exec kubelet --bootstrap-kubeconfig /etc/kubernetes/bootstrap-kubelet.conf \
      --kubeconfig /etc/kubernetes/kubelet.conf --config /var/lib/kubelet/config.yaml --node-ip "192.0.2.1$n" $KUBELET_KUBEADM_ARGS
  ) >> kubelet.log 2>&1 &
  echo $! > /run/kubelet.pid
  wait $! || true
  rm /run/kubelet.pid
done
