#!/usr/bin/env bash
# Lints the Python files with ruff, which is installed once for each version and kept outside the checkout.
set -euo pipefail
cd "$(dirname "$0")/.."
version=0.17.8
tools=${WEIR_TOOLS:-$HOME/.cache/weir-tools}/ruff-$version
if [ ! -x "$tools/bin/ruff" ]; then
  python3 -m venv --clear "$tools"
  "$tools/bin/pip" install --quiet --disable-pip-version-check "ruff==$version"
fi
exempt=tests/real/unmodified/python/follow.py,tests/real/nodes/clients/python/main.py
"$tools/bin/ruff" check --no-cache --extend-exclude "target,$exempt" .
