#!/usr/bin/env bash
# Prints the script that moves a kubelet to a weir outside the cluster. The chart writes the same for its own weir.
set -euo pipefail

fail() { echo "node-script.sh: $1" >&2; exit 1; }
[[ $# == 3 ]] || fail "usage: deploy/node-script.sh WEIR_HOST:PORT WEIR_CA_FILE HAPROXY_IMAGE"
[[ $1 =~ ^([-A-Za-z0-9.]+|\[[0-9A-Fa-f:.]+\]):[0-9]+$ ]] || fail "weir's address $1 is not of the form HOST:PORT"
ca=$(cat "$2")
[[ $ca == *'BEGIN CERTIFICATE'* && $ca != *'PRIVATE KEY'* ]] || fail "$2 must hold PEM certificates and no key"
files=$(dirname "$0")/chart/files

# setting NAME, with the value on stdin
setting() { printf "%s='%s'\n" "$1" "$(sed "s/'/'\\\\''/g")"; }
without_comments() { grep -Ev '^ *(#.*)?$' "$files/$1"; }

sed '/^#SETTINGS#$/,$d' "$files/weir-node.sh"
without_comments forwarder-pod.yaml | setting forwarder_pod
without_comments haproxy.cfg | setting haproxy_cfg
setting image <<< "$3"
setting weir <<< "$1"
setting weir_ca <<< "$ca"
sed '1,/^#SETTINGS#$/d' "$files/weir-node.sh"
