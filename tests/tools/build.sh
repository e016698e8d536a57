#!/usr/bin/env bash
# Builds the named programs of go.mod into the tools' cache, unless they are there, and prints their directory.
set -euo pipefail
cd "$(dirname "$0")"
out=${WEIR_TOOLS:-$HOME/.cache/weir-tools}/go-$(cat go.sum build.sh | sha256sum | cut -c1-16)
mkdir -p "$out"
for name in "$@"; do
  [ ! -x "$out/$name" ] || continue
  echo "building $name into $out" >&2
  # These flags shorten the compilation. Of Prometheus' service discoveries, the tests need only that of Kubernetes.
  # The rename makes a binary appear whole or not at all.
  go build -buildvcs=false -gcflags 'all=-l -dwarf=false' -ldflags '-s -w' -tags remove_all_sd,enable_kubernetes_sd \
    -o "$out/.$name.$$" "$(go list tool | grep "/$name\$")"
  mv "$out/.$name.$$" "$out/$name"
done
echo "$out"
