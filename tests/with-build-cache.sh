#!/usr/bin/env bash
# Runs a command with cargo set up for the tests. The target directory lies outside the checkout, so that a new clone finds
# the dependencies compiled. Checkouts that build at the same time need a CARGO_TARGET_DIR each.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$HOME/.cache/weir-target}")
# The wrapper's path is part of every artifact's name, so all checkouts use one copy.
RUSTC_WORKSPACE_WRAPPER=$CARGO_TARGET_DIR/rustc-wrapper.sh
export CARGO_TARGET_DIR RUSTC_WORKSPACE_WRAPPER WEIR_JEMALLOC=1
mkdir -p "$CARGO_TARGET_DIR"
# Cargo compares modification times, so it would take another checkout's newer build for this checkout's.
stamp="$here $(cksum < "$here/rustc-wrapper.sh")"
if [ "$(cat "$CARGO_TARGET_DIR/checkout" 2> /dev/null)" != "$stamp" ]; then
  rm -rf "$CARGO_TARGET_DIR"/{,*/}debug/.fingerprint/weir-*
  cp "$here/rustc-wrapper.sh" "$RUSTC_WORKSPACE_WRAPPER"
  echo "$stamp" > "$CARGO_TARGET_DIR/checkout"
fi
exec "$@"
