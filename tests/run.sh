#!/usr/bin/env bash
# Checks that the tools are installed, then runs the gate (tests/real/cmd/gate) with this script's arguments.
set -euo pipefail
cd "$(dirname "$0")/.."

missing=()
need() { command -v "$1" > /dev/null || missing+=("$1 ($2)"); }
need cargo "Rust 1.90 or later"
need go "Go 1.26 or later"
need gofmt "part of Go"
need cc "a C compiler"
need make "jemalloc's build runs it"
need python3 "the Python client is one of the tested clients"
if command -v python3 > /dev/null && ! python3 -c 'import ensurepip, venv' 2> /dev/null; then
  missing+=("Python's venv module (Debian: python3-venv)")
fi
if command -v cargo > /dev/null; then
  cargo fmt --version &> /dev/null || rustup component add rustfmt || missing+=("rustfmt (a Rust component)")
  cargo clippy --version &> /dev/null || rustup component add clippy || missing+=("clippy (a Rust component)")
fi
# A single job names a missing program itself.
if [[ " $* " != *" -job "* || " $* " == *" -job real "* ]]; then
  need helm "renders the chart"
  need prometheus "a client of the shard prefix; Debian's build lacks the Kubernetes discovery that it needs"
  need promtool "part of Prometheus; checks the metrics and alerts"
  need chromium "opens the admin page"
  need curl "the guides use it"
  need openssl "the guides use it"
fi
if [[ -n ${WEIR_LONG:-} || " $* " == *" suite-oldest "* ]]; then
  need "${WEIR_CONDA:-micromamba}" "installs the oldest supported kube-apiserver; WEIR_CONDA=conda also works"
fi
if [ ${#missing[@]} -gt 0 ]; then
  printf 'missing: %s\n' "${missing[@]}"
  echo "0 passed, ${#missing[@]} failed"
  exit 1
fi

# The Go compiler, etcd and kube-apiserver collect garbage less often: more memory for less CPU time.
export GOGC=${GOGC:-300}
echo "Building. The first run also compiles all dependencies, etcd and Kubernetes, into ~/.cache."
gate=${CARGO_TARGET_DIR:-$HOME/.cache/weir-target}/gate
go build -C tests/real -buildvcs=false -o "$(realpath -m "$gate")" ./cmd/gate
exec tests/with-build-cache.sh "$gate" -root "$PWD" "$@"
