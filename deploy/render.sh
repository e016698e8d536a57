#!/usr/bin/env bash
# Renders the plain manifests from the chart: deploy/render.sh [DIRECTORY]. The default is deploy/kubernetes.
set -euo pipefail

deploy=$(cd "$(dirname "$0")" && pwd)
out=${1:-$deploy/kubernetes}
command -v helm >/dev/null || { echo "render.sh: helm is not on PATH; install Helm" >&2; exit 1; }

# The manifests hold no keys: their README creates the Secrets. The zone preference has no name that every supported release
# accepts without a warning.
render() {
  helm template weir "$deploy/chart" --namespace weir --kube-version 1.31.0 \
    --set topology=sharded,certificates.source=existing,namespace.create=true,service.preferSameZone=false "$@" |
    sed '/name: WEIR_INSTALLED_FROM$/{n;s/chart$/manifests/;}'
}
standard=$(render)
with_ticks=$(render --set ticks.enabled=true)

# write FILE TEMPLATE [TEXT]: writes the objects on stdin that come from the template and contain the text.
write() {
  mkdir -p "$(dirname "$out/$1")"
  awk -v template="$2" -v text="${3:-kind: }" '
    function flush() {
      if (source == "weir/templates/" template && index(object, text)) printf "%s%s", (count++ ? "---\n" : ""), object
      object = ""
    }
    BEGIN { print "# Rendered by deploy/render.sh from deploy/chart/templates/" template ". Do not edit." }
    /^---$/ { flush(); next }
    /^# Source: / { source = $3; next }
    NF { object = object $0 "\n" }
    END { flush(); if (!count) { print "render.sh: " template " gave no object" > "/dev/stderr"; exit 1 } }
  ' >"$out/$1"
}

write namespace.yaml namespace.yaml <<<"$standard"
write priorityclass.yaml priorityclass.yaml <<<"$standard"
write flowschema.yaml flowschema.yaml <<<"$standard"
write rbac.yaml rbac-reader.yaml <<<"$standard"
write apiservers.yaml rbac-apiservers.yaml <<<"$standard"
write service.yaml shards-service.yaml <<<"$standard"
write network.yaml shards-network.yaml <<<"$standard"
for shard in $(sed -n 's|^ *- --shard=\([0-9]*\)/.*|\1|p' <<<"$standard"); do
  write "shard-$shard.yaml" shards.yaml "name: weir-shard-$shard\n" <<<"$standard"
done
write proxy/rbac.yaml rbac-server.yaml <<<"$standard"
write proxy/service.yaml service.yaml <<<"$standard"
write proxy/deployment.yaml deployment.yaml <<<"$standard"
write optional/local-authorization.yaml local-authorization.yaml <<<"$standard"
write optional/ticks.yaml ticks.yaml <<<"$with_ticks"
