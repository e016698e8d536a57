#!/usr/bin/env bash
# The first process of a cluster that kubeadm is to set up: machines.sh TOOLS NODES, in the cluster's directory and in new
# namespaces. It starts only the machines, and ends when stdin closes. The kernel then ends all other processes.
set -euo pipefail
. ./network.sh
mkdir /etc/kubernetes
echo "nameserver $host" > /etc/resolv.conf
# kube-proxy mounts /lib/modules, which this machine need not have.
if [ ! -d /lib/modules ]; then
  mkdir -p lib/modules
  mount -t overlay overlay -o "lowerdir=$dir/lib:/usr/lib" /usr/lib
fi

# power NUMBER: a line in the pipe nodeN/power ends all processes of the machine, and starts it with only its disk.
power() {
  mkdir -p "node$1/kubernetes"
  mkfifo "node$1/power"
  while true; do
    plug_in "$1"
    nsenter --net="/run/netns/node$1" unshare --mount --uts --pid --kill-child --mount-proc bash init.sh "$1" >> "node$1/node.log" 2>&1 &
    read -r < "node$1/power"
    kill -KILL $!
    wait $! || true
    ip link delete "node$1"
    ip netns delete "node$1"
  done
}

for n in $(seq "$nodes"); do power "$n" & done
touch started
read -r || true
