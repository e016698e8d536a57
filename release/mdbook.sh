#!/usr/bin/env bash
# Installs mdBook outside the checkout, unless it is there, and prints its directory. It comes from conda-forge if micromamba,
# or another installer in WEIR_CONDA, is present. Otherwise Cargo builds it, which takes minutes.
set -euo pipefail
version=0.5.4
# conda-forge lags behind, so it may give an earlier patch release.
oldest=0.5.2
tools=${WEIR_TOOLS:-$HOME/.cache/weir-tools}/mdbook-$version
conda=${WEIR_CONDA:-micromamba}
if [ ! -x "$tools/bin/mdbook" ] && command -v "$conda" > /dev/null; then
  "$conda" create --yes --quiet --prefix "$tools" --override-channels --channel conda-forge "mdbook>=$oldest,<=$version" >&2 || true
fi
if [ ! -x "$tools/bin/mdbook" ]; then
  echo "building mdBook $version" >&2
  # Unoptimized and without its server: it compiles much faster, and the book still takes seconds.
  CARGO_PROFILE_DEV_DEBUG=false \
    cargo install --debug --quiet --locked --no-default-features --features search --version "$version" --root "$tools" mdbook >&2
fi
echo "$tools/bin"
