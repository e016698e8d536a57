#!/usr/bin/env bash
# Type-checks the workspace and its tests for macOS, with the features of `make test` and with those of `cargo install`.
set -euo pipefail
# The C code of the crypto libraries needs Apple's SDK. A type check does not read that code, so its compiler and archiver do nothing.
export CC_aarch64_apple_darwin=true AR_aarch64_apple_darwin=true
check=(cargo check --locked --workspace --all-targets --keep-going --target aarch64-apple-darwin)
"${check[@]}" --no-default-features
"${check[@]}"
