#!/usr/bin/env bash
# Prints cargo's target directory for debug builds. It lies outside the checkout, so that a new clone finds the dependencies
# compiled. Checkouts that build at the same time need a CARGO_TARGET_DIR each.
set -euo pipefail
cd "$(dirname "$0")/.."
dir=$(realpath -m "${CARGO_TARGET_DIR:-$HOME/.cache/weir-target}")
mkdir -p "$dir"
# Cargo compares modification times, so it would take another checkout's newer build for this checkout's.
if [ "$(cat "$dir/checkout" 2> /dev/null)" != "$PWD" ]; then
  rm -rf "$dir"/debug/.fingerprint/weir-*
  echo "$PWD" > "$dir/checkout"
fi
echo "$dir"
