#!/usr/bin/env bash
# Runs cargo of the workspace's rust-version, which can also compile for macOS and Linux on arm64. The first run installs it
# from conda-forge. WEIR_CONDA names another installer than micromamba.
set -euo pipefail
cd "$(dirname "$0")/.."
version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml).0
prefix=${WEIR_TOOLS:-$HOME/.cache/weir-tools}/rust-$version
if [ ! -e "$prefix/installed" ]; then
  rm -rf "$prefix"
  "${WEIR_CONDA:-micromamba}" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge \
    {rust,rust-std-aarch64-apple-darwin,rust-std-aarch64-unknown-linux-gnu}"=$version" >&2
  touch "$prefix/installed"
fi
PATH=$prefix/bin:$PATH exec cargo "$@"
