#!/usr/bin/env bash
# Cross-compiles weir for Linux on arm64, unoptimized and with jemalloc, and reads from `weir dev` under qemu-user.
set -euo pipefail
cd "$(dirname "$0")/.."
triple=aarch64-unknown-linux-gnu
export CC_aarch64_unknown_linux_gnu=aarch64-linux-gnu-gcc CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
cargo build --locked --target $triple --package weir-cli --config profile.dev.package.tikv-jemalloc-sys.opt-level=0
exec tests/smoke.py qemu-aarch64 -L /usr/aarch64-linux-gnu "${CARGO_TARGET_DIR:-target}/$triple/debug/weir"
