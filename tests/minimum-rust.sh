#!/usr/bin/env bash
# Runs cargo of the workspace's rust-version, which can also compile for macOS and Linux on arm64. The first run installs it
# from conda-forge with micromamba, or with another installer in WEIR_CONDA. Without one, it uses rustup.
set -euo pipefail
cd "$(dirname "$0")/.."
version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml).0
targets=(aarch64-apple-darwin aarch64-unknown-linux-gnu)
prefix=${WEIR_TOOLS:-$HOME/.cache/weir-tools}/rust-$version
conda=${WEIR_CONDA:-micromamba}

if [ ! -e "$prefix/installed" ] && command -v "$conda" > /dev/null; then
  rm -rf "$prefix"
  packages=(rust "${targets[@]/#/rust-std-}")
  "$conda" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "${packages[@]/%/=$version}" >&2
  touch "$prefix/installed"
fi
[ ! -e "$prefix/installed" ] || PATH=$prefix/bin:$PATH exec cargo "$@"

for target in "${targets[@]}"; do
  # An installation goes to the network even if nothing is missing.
  [ -d "$(rustup run "$version" rustc --print target-libdir --target "$target" 2> /dev/null)" ] ||
    rustup toolchain install "$version" --profile minimal --no-self-update --target "$target" >&2
done
exec rustup run "$version" cargo "$@"
