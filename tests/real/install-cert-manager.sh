#!/usr/bin/env bash
# Builds cmd/cert-manager unless it is in the cache, and prints its directory. That also has the definitions from
# cert-manager's Go module. A second run needs no network.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$here/cmd/cert-manager"
key=$(cat go.sum ./*.go "$here/install-cert-manager.sh" | sha256sum | cut -c1-16)
out=${WEIR_REAL_BIN:-$HOME/.cache/weir-real}/cert-manager-$key

if [ ! -x "$out/cert-manager" ]; then
  echo "building cert-manager into $out" >&2
  mkdir -p "$out/definitions"
  go build -buildvcs=false -ldflags '-s -w' -o "$out/.cert-manager.$$" .
  cp --no-preserve=mode "$(go list -m -f '{{.Dir}}' github.com/cert-manager/cert-manager)"/deploy/crds/*.yaml "$out/definitions"
  # The rename comes last, so a directory with the binary is complete.
  mv "$out/.cert-manager.$$" "$out/cert-manager"
fi
echo "$out"
