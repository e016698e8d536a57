#!/usr/bin/env bash
# Unpacks a container runtime and a registry from Debian 12, and Kubernetes and CoreDNS from conda-forge, unless they are there.
# Prints their directory, which the cluster's unprivileged user must be able to read. WEIR_CONDA names another installer.
set -euo pipefail
umask 022
out=${WEIR_NODES_TOOLS:-/var/cache/weir-nodes}/cluster-$(sha256sum < "$0" | cut -c1-16)
if [ ! -e "$out/complete" ]; then
  echo "installing the programs of a cluster into $out" >&2
  rm -rf "$out"
  mkdir -p "$out/packages"
  cd "$out/packages"
  apt-get update -qq >&2
  apt-get download -qq containerd runc containernetworking-plugins busybox-static nftables conntrack docker-registry \
    libnftables1 libnftnl11 libjansson4 libedit2 libmnl0 libxtables12 libgmp10 libnetfilter-conntrack3 libnfnetlink0 libseccomp2 >&2
  for package in *.deb; do dpkg --extract "$package" "$out/debian"; done
  cd "$out"
  rm -r packages
  "${WEIR_CONDA:-micromamba}" create --yes --quiet --prefix "$out/conda" --override-channels --channel conda-forge \
    kubernetes-{node,server,client}=1.34.3 coredns >&2
  touch complete
fi
echo "$out"
