#!/usr/bin/env bash
# Builds cmd/cilium-agent unless it is in the cache, and prints its directory. That also has the chart and the definitions from
# Cilium's Go module, and a link to helm. A second run needs no network.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$here/cmd/cilium-agent"
key=$(cat go.sum ./*.go "$here/install-cilium.sh" | sha256sum | cut -c1-16)
out=${WEIR_REAL_BIN:-$HOME/.cache/weir-real}/cilium-$key
mkdir -p "$out"

if [ ! -x "$out/cilium-agent" ]; then
  echo "building cilium-agent into $out" >&2
  CGO_ENABLED=0 go build -buildvcs=false -ldflags '-s -w' -o "$out/.cilium-agent.$$" .
  module=$(go list -m -f '{{.Dir}}' github.com/cilium/cilium)
  mkdir -p "$out/definitions"
  cp -R --no-preserve=mode -T "$module/install/kubernetes/cilium" "$out/chart"
  cp --no-preserve=mode "$module"/pkg/k8s/apis/cilium.io/client/crds/*/*.yaml "$out/definitions"
  # An unprivileged user runs the agent. The rename comes last, so a directory with the binary is complete.
  chmod 755 "$out/.cilium-agent.$$"
  mv "$out/.cilium-agent.$$" "$out/cilium-agent"
fi
tools=$("$here/../tools/build.sh" helm)
[ "$out/helm" -ef "$tools/helm" ] || ln -sf "$tools/helm" "$out/helm"
echo "$out"
