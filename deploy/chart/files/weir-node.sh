#!/usr/bin/env bash
# Moves this node's kubelet to weir, or back to the apiserver: weir-node.sh move|back
# It needs root, kubectl and systemctl. The chart, or deploy/node-script.sh, puts the settings into it.
#
# kubelet.conf is the only record of where the kubelet is. It is replaced by a rename, and only by a file that works, so the script
# may end at any point. A new forwarder starts on the port that kubelet.conf does not name, so a failed update changes nothing.
set -euo pipefail

#SETTINGS#
declare weir weir_ca image haproxy_cfg forwarder_pod

etc=/etc/kubernetes
conf=$etc/kubelet.conf
# The kubelet verifies both weir and the apiserver under this name.
server_name=kubernetes.default.svc
host=127.0.0.1
ports=(7444 7445)
# In seconds. A start can include the pull of the image. The lease's limit ends before the node turns NotReady.
start_limit=300 read_limit=60 lease_limit=25

# The port of a forwarder that the script has started and not yet confirmed.
trial=
# The output of the last request.
response=

# The reader may be gone, as after the end of an SSH session.
say() { printf '%s: %s\n' "$HOSTNAME" "$*" >&2 || true; }
fail() { say "$@"; exit 1; }

# await SECONDS COMMAND...
await() {
  local deadline=$((SECONDS + $1))
  until "${@:2}"; do
    ((SECONDS < deadline)) || return 1
    sleep 1
  done
}

# put FILE: replaces the file by stdin, also through a loss of power. The kubelet ignores manifests that begin with a dot.
put() {
  local new=${1%/*}/.${1##*/}.new
  cat > "$new"
  sync "$new"
  mv "$new" "$1"
}

# cluster KUBECONFIG FIELD [OPTION]
cluster() { kubectl --kubeconfig "$1" config view --minify "${@:3}" --output "jsonpath={.clusters[0].$2}"; }

# Prints the port of the forwarder that kubelet.conf names, or nothing.
current_port() {
  local server port
  server=$(cluster "$conf" cluster.server) || return
  for port in "${ports[@]}"; do
    [[ $server != "https://$host:$port" ]] || echo "$port"
  done
}

# The forwarders. Each function takes a port.

suffix() { [[ $1 == "${ports[0]}" ]] || echo -2; }
directory() { echo "$etc/weir-forwarder$(suffix "$1")"; }
manifest() { echo "$etc/manifests/weir-forwarder$(suffix "$1").yaml"; }
is_closed() { ! is_open "$1"; }
remove_forwarder() { rm -rf "$(manifest "$1")" "$(directory "$1")"; }

# Whether a program listens at the host's address or at all addresses. It asks the kernel, since Flatcar's bash cannot connect.
is_open() {
  local a b c d little_endian big_endian listening=0A
  IFS=. read -r a b c d <<< "$host"
  printf -v little_endian %02X "$d" "$c" "$b" "$a"
  printf -v big_endian %02X "$a" "$b" "$c" "$d"
  grep -Eqs ": ($little_endian|$big_endian|0+):$(printf %04X "$1") 0+:0000 $listening " /proc/net/tcp /proc/net/tcp6
}

# forwarder_request cpu|memory
forwarder_request() { sed -n "s/^ *$1: //p" <<< "$forwarder_pod"; }

# pod PORT WEIR
pod() {
  sed -e "s|WEIR_ADDRESS|$2|; s|APISERVER_ADDRESS|$apiserver|; s|image: .*|image: \"$image\"|; s|$host:${ports[0]}|$host:$1|" \
    -e "/^  name: /s|\$|$(suffix "$1")|; s|path: .*|path: $(directory "$1")|" <<< "$forwarder_pod"
}

# start_forwarder PORT WEIR
start_forwarder() {
  rm -f "$(manifest "$1")"
  await "$read_limit" is_closed "$1" || fail "another program listens at $host:$1, which the forwarder needs"
  mkdir -p "$(directory "$1")" "$etc/manifests"
  put "$(directory "$1")/haproxy.cfg" <<< "$haproxy_cfg"
  put "$(directory "$1")/weir-ca.crt" <<< "$weir_ca"
  check_room "$1"
  pod "$@" | put "$(manifest "$1")"
  await "$start_limit" is_open "$1" || fail "the forwarder has not started within $start_limit s. The kubelet must run, read" \
    "static pods from $etc/manifests, and be able to pull $image. See \`journalctl --unit kubelet\`.$(forwarder_log)"
}

# Prints the end of the newest forwarder's log, which the kubelet deletes together with the pod.
forwarder_log() {
  local log newest=
  for log in /var/log/pods/kube-system_weir-kubelet-forwarder*/haproxy/*.log; do
    [[ ! $log -nt $newest ]] || newest=$log
  done
  [[ ! -s $newest ]] || printf "\nThe forwarder's log ends with:\n%s" "$(tail -n 5 "$newest")"
}

# The kubelet's kubeconfigs.

# Sets apiserver from the kubeconfig with which the kubelet is direct.
read_apiserver() {
  apiserver=$(cluster "$direct" cluster.server)
  [[ $apiserver =~ ^https://([-A-Za-z0-9.]+|\[[0-9A-Fa-f:.]+\])(:[0-9]+)?/?$ ]] ||
    fail "the forwarder cannot fall back to $apiserver, the server in $direct. It needs the form https://HOST:PORT."
  apiserver=${BASH_REMATCH[1]}${BASH_REMATCH[2]:-:443}
}

# Writes kubelet.conf.weir, for the forwarder at a port.
write_kubeconfig() {
  local cas
  cas=$(cluster "$direct" cluster.certificate-authority-data --flatten | base64 --decode)
  [[ $cas ]] || fail "$direct has no CA of the cluster"
  printf '%s\n' "$cas" "$weir_ca" > "$conf.weir.ca"
  rm -f "$conf.weir.lock"
  cp -p "$direct" "$conf.weir"
  kubectl --kubeconfig "$conf.weir" config set-cluster "$(cluster "$direct" name)" --server "https://$host:$1" \
    --tls-server-name "$server_name" --certificate-authority "$conf.weir.ca" --embed-certs > /dev/null
}

# Whether the node's files for a port are those that a move would write. It needs that port's kubelet.conf.weir.
is_up_to_date() {
  [[ $(cat "$conf" "$(manifest "$1")" "$(directory "$1")"/{haproxy.cfg,weir-ca.crt,confirmed} 2>&1) == \
    "$(cat "$conf.weir"; pod "$1" "$weir"; printf '%s\n' "$haproxy_cfg" "$weir_ca")" ]]
}

# Requests with the kubelet's credentials. Each function takes further options of kubectl.

request() { response=$(kubectl --kubeconfig "$conf.weir" --request-timeout 5s "$@" 2>&1); }
last_error() { tail -n 1 <<< "$response"; }
read_lease() { request "$@" get --raw "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/$node"; }

# Sets node.
read_own_lease() {
  request "$@" auth whoami --output 'jsonpath={.status.userInfo.username}' || return
  [[ $response =~ system:node:([-a-z0-9.]+) ]] || fail "$direct has the credentials of $response, and not those of a node"
  node=${BASH_REMATCH[1]}
  read_lease "$@"
}

# weir passes a lease on, as it does the heartbeats. So this needs its front-proxy certificate.
read_lease_at_weir() { read_lease -v=8 && [[ $response == *Weir-Answered-By* ]]; }

# The first time that it reads may be the last of the old kubelet.
has_renewed_lease() {
  read_lease --kubeconfig "$conf" && [[ $response =~ \"renewTime\":\ *\"([^\"]+) ]] || return
  [[ ${first_renewal:=${BASH_REMATCH[1]}} != "${BASH_REMATCH[1]}" ]]
}

# The steps.

# scarce_resource POD: prints the first resource of which the node has too little left for this forwarder's pod, from
# `kubectl describe node` on stdin. No other output of kubectl adds requests up as a kubelet does, with init containers, sidecars
# and overhead. The mirror pod of an earlier start can still be listed, but the kubelet has freed its room.
scarce_resource() {
  awk -v pod="$1" -v cpu="$(forwarder_request cpu)" -v memory="$(forwarder_request memory)" '
    # A whole number, so that a forwarder that just fits is not lost to rounding.
    function thousandths(quantity,  prefix) {
      if (quantity ~ /m$/) return quantity + 0
      prefix = match(quantity, /[kKMGTP]i?$/) ? index("KMGTP", toupper(substr(quantity, RSTART, 1))) : 0
      return quantity * 1000 * (quantity ~ /i$/ ? 1024 : 1000) ^ prefix
    }
    /^[^ ]/ { section = $0 }
    section ~ /^Allocatable:/ { allocatable[$1] = $2 }
    section ~ /^Allocated resources:/ { requested[$1] = $2 }
    /^Non-terminated Pods:/ { requested["pods"] = substr($3, 2) }
    section ~ /^Non-terminated Pods:/ && $1 == "kube-system" && $2 == pod { freed["pods"] = 1; freed["cpu"] = $3; freed["memory"] = $7 }
    END {
      needed["pods"] = 1; needed["cpu"] = cpu; needed["memory"] = memory
      for (name in needed) {
        if (requested[name] == "" || allocatable[name ":"] == "") exit 1
        left = thousandths(allocatable[name ":"]) - thousandths(requested[name]) + thousandths(freed[name])
        if (left < thousandths(needed[name])) {
          print name ": " requested[name] " of " allocatable[name ":"] " taken, " needed[name] " needed"
          exit
        }
      }
    }'
}

# check_room PORT: a kubelet makes room for a static pod by evicting others, whatever their disruption budgets say.
check_room() {
  request --kubeconfig "$direct" describe node "$node" --show-events=false ||
    fail "cannot tell whether this node has room for a forwarder: $(last_error)"
  local scarce
  scarce=$(scarce_resource "weir-kubelet-forwarder$(suffix "$1")-$node" <<< "$response") ||
    fail "cannot tell whether this node has room for a forwarder: \`kubectl describe node\` does not show its pods and resources"
  [[ -z $scarce ]] || fail "this node has no room for a new forwarder ($scarce), so the kubelet would evict a pod." \
    "Cordon the node, move a pod away, try again, and uncordon it."
}

# A forwarder whose weir does not exist takes the whole way that it would take in an outage of weir.
try_fallback() {
  start_forwarder "$1" unix@/no-weir
  await "$read_limit" read_lease && return
  local error
  error=$(last_error)
  read_lease --server "https://$apiserver" --tls-server-name "$server_name" ||
    fail "the fallback cannot work, because $apiserver does not serve the name $server_name." \
      "A gateway may route by name, or the certificate may lack this name: $(last_error)"
  fail "the forwarder does not reach the apiserver at $apiserver, although this node does. HAProxy may be unable to resolve" \
    "the name, or to use its abstract sockets: $error$(forwarder_log)"
}

try_weir() {
  start_forwarder "$1" "$weir"
  await "$read_limit" read_lease_at_weir && return
  read_lease --server "https://$weir" --tls-server-name "$server_name" ||
    fail "the kubelet's credentials cannot read through weir at $weir: $(last_error)"
  fail "the forwarder does not use weir at $weir, although this node reaches it. The round trip must take less than 200 ms," \
    "and weir's certificate must come from the CA in this script.$(forwarder_log)"
}

# Removes the forwarders that kubelet.conf does not name. After an interruption, the running kubelet may still use such a one.
tidy() {
  local current port
  current=$(current_port)
  for port in "${ports[@]}"; do
    [[ $port != "$current" ]] || continue
    [[ ! -e $(manifest "$port") ]] || systemctl restart kubelet
    remove_forwarder "$port"
  done
  # `kubeadm reset` leaves this file, which may be of another cluster by now.
  [[ $current ]] || rm -f "$conf.direct"
}

# Sets current to the port that the kubelet uses, and direct to the kubeconfig that leads to the apiserver.
locate_kubelet() {
  tidy
  current=$(current_port)
  direct=$conf${current:+.direct}
  [[ -e $direct ]] || fail "$conf names a forwarder, and its original $direct is missing. Write that file again."
}

restore() {
  mv "$conf.direct" "$conf"
  sync "$etc"
  systemctl restart kubelet
  local port
  for port in "${ports[@]}"; do remove_forwarder "$port"; done
}

move() {
  locate_kubelet
  # kubeadm upgrades a node's apiserver before its kubelet. Through weir, that kubelet could meet an older apiserver.
  if [[ -e $etc/manifests/kube-apiserver.yaml ]]; then
    say "unchanged: the kubelet of a control plane node belongs at its own apiserver${current:+. This one uses weir, so run \`back\` here}"
    return
  fi
  read_apiserver
  if [[ $current ]]; then
    write_kubeconfig "$current"
    if is_up_to_date "$current"; then
      say "unchanged: the kubelet's forwarder is up to date"
      return
    fi
  fi
  local port=${ports[0]}
  [[ $current != "$port" ]] || port=${ports[1]}

  trial=$port
  write_kubeconfig "$port"
  await "$read_limit" read_own_lease --kubeconfig "$direct" ||
    fail "the kubelet's credentials do not work even without a forwarder: $(last_error)"
  try_fallback "$port"
  try_weir "$port"

  [[ $current ]] || cp -p "$conf" "$conf.direct"
  sync "$conf.direct" "$conf.weir" "$(directory "$port")" "$etc/manifests" "$etc"
  mv "$conf.weir" "$conf"
  sync "$etc"
  systemctl restart kubelet
  await "$lease_limit" has_renewed_lease ||
    fail "the kubelet has not renewed its lease within $lease_limit s. See \`journalctl --unit kubelet\`."
  touch "$(directory "$port")/confirmed"
  trial=
  [[ -z $current ]] || remove_forwarder "$current"
  say "moved: the kubelet uses weir"
}

back() {
  locate_kubelet
  if [[ $current ]]; then
    restore
    say "moved back: the kubelet uses the apiserver"
  else
    say "unchanged: the kubelet uses the apiserver"
  fi
}

# Undoes a move that has failed or was interrupted.
finish() {
  trap '' HUP INT TERM
  rm -f "$conf".weir{,.ca,.lock}
  [[ $trial ]] || return 0
  local now
  now=$(current_port)
  if [[ $now == "$trial" ]]; then
    restore
    say "moved back: the kubelet uses the apiserver"
  else
    remove_forwarder "$trial"
    [[ $now ]] || rm -f "$conf.direct"
    say "unchanged: the kubelet stays as it was"
  fi
}

main() {
  [[ $# == 1 && ($1 == move || $1 == back) ]] || fail "usage: weir-node.sh move|back"
  [[ ${weir:-} ]] || fail "this is the template. The chart writes the script into the ConfigMap kube-system/weir-forwarder."
  [[ -e $conf ]] || fail "there is no $conf. Run this on a node that has joined its cluster."
  [[ -w $conf ]] || fail "cannot write $conf. Run this as root."
  local program
  for program in kubectl systemctl flock awk; do
    command -v "$program" > /dev/null || fail "$program is not on PATH"
  done
  exec 9< "$etc"
  flock --nonblock 9 || fail "this script is running already"
  # The forwarder's user must read its files.
  umask 022
  trap '' PIPE
  trap 'exit 1' HUP INT TERM
  trap finish EXIT
  "$1"
}

# The script may come from stdin, which no command may read. If it is cut short, nothing runs.
main "$@" < /dev/null
