#!/usr/bin/env bash
# Installs the Python client, unless it is there, into a virtual environment beside the real programs, for each set of versions its
# own; prints the path of its python. Some 15 s, of which compiling what is never imported would be as many more.
# An argument names another file of requirements.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
requirements=${1:-$here/requirements.txt}
key=$(sha256sum < "$requirements" | cut -c1-16)
out=${WEIR_REAL_BIN:-$HOME/.cache/weir-real}/python-$key
if [ ! -e "$out/complete" ]; then
  echo "installing $requirements into $out" >&2
  rm -rf "$out"
  python3 -m venv "$out"
  "$out/bin/pip" install --quiet --disable-pip-version-check --no-compile --no-deps --requirement "$requirements" >&2
  touch "$out/complete"
fi
echo "$out/bin/python"
