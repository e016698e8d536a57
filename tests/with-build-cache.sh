#!/usr/bin/env bash
# Runs a command with the gate's target directory. It lies outside the checkout, so that a new clone finds the
# dependencies compiled. Checkouts that build at the same time need a CARGO_TARGET_DIR each.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$HOME/.cache/weir-target}")
export CARGO_TARGET_DIR
mkdir -p "$CARGO_TARGET_DIR"
# Cargo compares modification times, so it would take another checkout's newer build for this checkout's.
if [ "$(cat "$CARGO_TARGET_DIR/checkout" 2> /dev/null || echo "$here")" != "$here" ]; then
  "$here/forget-build.sh" "$CARGO_TARGET_DIR"/{,*/}{debug,real}
fi
echo "$here" > "$CARGO_TARGET_DIR/checkout"
exec "$@"
