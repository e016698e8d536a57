# shellcheck shell=bash
# The start of a cluster's first process, whose arguments are TOOLS NODES: its paths, its own /etc, and the nodes' network.
export dir=$PWD tools=$1 HOME=$PWD KUBECONFIG=$PWD/admin.conf
export PATH=$tools/conda/bin:$tools/debian/usr/bin:$tools/debian/usr/sbin:/usr/sbin:/usr/bin:/sbin:/bin
nodes=$2 host=192.0.2.1
LD_LIBRARY_PATH=$(printf '%s:' "$tools"/debian/{usr/,}lib/*-linux-gnu)
export LD_LIBRARY_PATH=${LD_LIBRARY_PATH%:}

# As the first process of its PID namespace, it cannot be the shell of a host that it would reconfigure.
[ $$ = 1 ] || { echo "$0 must run in namespaces of its own" >&2; exit 1; }

hostname control
mount -t proc proc /proc
mount -t tmpfs none /run
# kubeadm writes to /etc. The files that only the host's root may read are not needed.
cp -r /etc etc 2> /dev/null || true
rm -rf etc/kubernetes
mount --bind etc /etc

# The network has no way out.
ip link set lo up
ip link add lan type bridge
ip address add $host/24 dev lan
ip link set lan up
# The nodes know the apiserver by a name that DNS lacks, as in many clusters of kubeadm.
printf '%s\n' '127.0.0.1 localhost' "$host control" > /etc/hosts
ip route add default dev lan
echo 1 > /proc/sys/net/ipv4/ip_forward

# The tests change the firewall, and lack this script's paths.
echo "LD_LIBRARY_PATH=$LD_LIBRARY_PATH exec $(command -v nft)" '"$@"' > nft.sh

# plug_in NUMBER: makes a node's network namespace.
plug_in() {
  ip netns add "node$1"
  ip link add "node$1" type veth peer name eth0 netns "node$1"
  ip link set "node$1" master lan up
  ip route replace "10.244.$1.0/24" via "192.0.2.1$1"
}
