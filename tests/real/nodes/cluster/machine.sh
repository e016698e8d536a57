# shellcheck shell=bash
# The start of a node, whose argument is its number: its mounts, its address, containerd, and a configuration for its kubelet.
n=$1 home=${dir:?}/node$1
cd "$home"
hostname "node$n"
mkdir -p var/{lib,log,run} cni tools
# The tools may lie under /var, which becomes the node's own.
mount --rbind "${tools:?}/.." tools
mount --bind var /var
mkdir -p "$(dirname "$tools")"
mount --rbind tools "$(dirname "$tools")"
mount --bind kubernetes /etc/kubernetes
mount -t tmpfs none /run
mount --make-rshared /
ip link set lo up
ip address add "192.0.2.1$n/24" dev eth0
ip link set eth0 up
ip route add default via 192.0.2.1
echo 1 > /proc/sys/net/ipv4/ip_forward

cat > cni/10.conflist <<J
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.244.$n.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
J
cat > containerd.toml <<T
version = 2
grpc.address = "$home/containerd.sock"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "weir.test/pause:local"
disable_cgroup = true
disable_apparmor = true
disable_hugetlb_controller = true
restrict_oom_score_adj = true
containerd.snapshotter = "native"
cni = {bin_dir = "$tools/debian/usr/lib/cni", conf_dir = "$home/cni"}
T
cat > kubelet.yaml <<Y
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true}
containerRuntimeEndpoint: unix://$home/containerd.sock
cgroupsPerQOS: false
enforceNodeAllocatable: [none]
failSwapOn: false
localStorageCapacityIsolation: false
makeIPTablesUtilChains: false
evictionHard: {memory.available: "0%", nodefs.available: "0%", imagefs.available: "0%"}
imageGCHighThresholdPercent: 100
clusterDNS: [192.0.2.1]
clusterDomain: cluster.local
resolvConf: ""
staticPodPath: /etc/kubernetes/manifests
volumePluginDir: /var/lib/volume-plugins
authentication: {x509: {clientCAFile: /etc/kubernetes/pki/ca.crt}}
Y
containerd --config containerd.toml > containerd.log 2>&1 &
for _ in $(seq 60); do
  ctr --address containerd.sock --namespace k8s.io images import --snapshotter native "$dir/pause.tar" && break
  sleep 1
done
