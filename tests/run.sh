#!/usr/bin/env bash
# Runs the gate (tests/real/cmd/gate) with this script's arguments. The gate installs all other programs itself.
set -euo pipefail
cd "$(dirname "$0")/.."

missing=()
need() { command -v "$1" > /dev/null || missing+=("$1 ($2)"); }
need cargo "Rust 1.100 or later"
need go "Go 1.27 or later"
need cc "a C compiler"
need make "jemalloc's build runs it"
if [ ${#missing[@]} -gt 0 ]; then
  printf 'missing: %s\n' "${missing[@]}"
  echo "0 passed, ${#missing[@]} failed"
  exit 1
fi

# The Go compiler, etcd and kube-apiserver collect garbage less often: more memory for less CPU time.
export GOGC=${GOGC:-300}
echo "Building. The first run also compiles all dependencies, etcd, Kubernetes, Helm and Prometheus, into ~/.cache."
gate=${CARGO_TARGET_DIR:-$HOME/.cache/weir-target}/gate
go build -C tests/real -buildvcs=false -o "$(realpath -m "$gate")" ./cmd/gate
exec tests/with-build-cache.sh "$gate" -root "$PWD" -test-target "$(realpath -m "${CARGO_TARGET_DIR:-target}")" "$@"
