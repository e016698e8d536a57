#!/usr/bin/env bash
# The first process of the cluster: control-plane.sh TOOLS NODES, in the cluster's directory and in new namespaces.
# It starts the control plane, DNS and the nodes, and ends when stdin closes. The kernel then ends all other processes.
set -euo pipefail
. ./network.sh
pki=/etc/kubernetes/pki

# restartable PROGRAM ARGUMENTS...: a line in the pipe PROGRAM.stop ends it, and one in PROGRAM.stopped starts it again.
restartable() {
  mkfifo "$1".{stop,stopped}
  while true; do
    "$@" >> "$1.log" 2>&1 &
    read -r < "$1.stop"
    kill -KILL $!
    wait $! || true
    echo > "$1.stopped"
  done
}
export -f restartable

phase() { kubeadm init phase "$@" --apiserver-advertise-address $host --kubernetes-version "$(kubeadm version --output short | cut -d- -f1)"; }
phase certs all
for user in super-admin controller-manager scheduler; do phase kubeconfig $user; done
cp /etc/kubernetes/super-admin.conf admin.conf

cat > audit.yaml <<Y
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  - {level: Metadata, verbs: [list, watch], userGroups: ["system:serviceaccounts"]}
  - {level: Metadata, verbs: [get, list, watch], userGroups: ["system:nodes"]}
Y
./etcd --data-dir etcd-data --unsafe-no-fsync --log-level error > etcd.log 2>&1 &
restartable kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address $host --advertise-address $host --service-cluster-ip-range 10.96.0.0/16 \
  --authorization-mode Node,RBAC --enable-admission-plugins NodeRestriction --allow-privileged \
  --tls-cert-file $pki/apiserver.crt --tls-private-key-file $pki/apiserver.key --client-ca-file $pki/ca.crt \
  --kubelet-client-certificate $pki/apiserver-kubelet-client.crt --kubelet-client-key $pki/apiserver-kubelet-client.key \
  --kubelet-preferred-address-types InternalIP --service-account-issuer https://kubernetes.default.svc.cluster.local \
  --service-account-key-file $pki/sa.pub --service-account-signing-key-file $pki/sa.key \
  --requestheader-client-ca-file $pki/front-proxy-ca.crt --requestheader-allowed-names front-proxy-client \
  --requestheader-username-headers X-Remote-User --requestheader-group-headers X-Remote-Group \
  --requestheader-extra-headers-prefix X-Remote-Extra- \
  --audit-policy-file audit.yaml --audit-log-path audit.log --audit-log-maxsize 10000 &
until kubectl get --raw /readyz > /dev/null 2>&1; do
  ((SECONDS < 600)) || { tail kube-apiserver.log; exit 1; }
  sleep 1
done
kubectl create clusterrolebinding kubelet-api --clusterrole system:kubelet-api-admin --user kube-apiserver-kubelet-client

# An overloaded machine must cost neither a lease nor a node.
kube-controller-manager --kubeconfig /etc/kubernetes/controller-manager.conf --secure-port 0 --leader-elect=false \
  --node-monitor-grace-period 10m --use-service-account-credentials --root-ca-file $pki/ca.crt \
  --service-account-private-key-file $pki/sa.key > controllers.log 2>&1 &
kube-scheduler --kubeconfig /etc/kubernetes/scheduler.conf --secure-port 0 --leader-elect=false > scheduler.log 2>&1 &
cat > Corefile <<C
.:53 {
  bind $host
  kubernetes cluster.local in-addr.arpa {
    kubeconfig $dir/admin.conf kubernetes-super-admin@kubernetes
    ttl 5
  }
}
C
coredns -conf Corefile > coredns.log 2>&1 &

for n in $(seq "$nodes"); do
  mkdir -p "node$n"/kubernetes/{manifests,pki}
  cp $pki/ca.crt "node$n/kubernetes/pki"
  phase kubeconfig kubelet --node-name "node$n" --kubeconfig-dir "$dir/node$n/kubernetes"
  sed -i "s/$host:6443/control:6443/" "node$n/kubernetes/kubelet.conf"
  sed "s/$host:6443/control:6443/" admin.conf > "node$n/kube-proxy.conf"
  plug_in "$n"
  nsenter --net="/run/netns/node$n" unshare --mount --uts bash node.sh "$n" > "node$n/node.log" 2>&1 &
done
# The apiserver reaches a webhook's Service through the first node's kube-proxy.
ip route add 10.96.0.0/16 via 192.0.2.11
touch started
read -r || true
