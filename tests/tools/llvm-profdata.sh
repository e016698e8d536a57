#!/usr/bin/env bash
# Prints the path of an llvm-profdata of rustc's LLVM version: rustup's, or else conda-forge's, which it installs into the
# tools' cache. WEIR_CONDA names another installer than micromamba. Fails if there is neither.
set -euo pipefail
program=$(dirname "$(rustc --print target-libdir)")/bin/llvm-profdata
if [ ! -x "$program" ]; then
  version=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\.[0-9]*\).*/\1/p')
  prefix=${WEIR_TOOLS:-$HOME/.cache/weir-tools}/llvm-$version
  program=$prefix/bin/llvm-profdata
  if [ ! -x "$program" ]; then
    conda=$(command -v "${WEIR_CONDA:-micromamba}") || { echo "llvm-profdata is missing; run: rustup component add llvm-tools" >&2; exit 1; }
    "$conda" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "llvm-tools=$version" >&2
  fi
fi
echo "$program"
