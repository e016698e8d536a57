#!/usr/bin/env bash
# Installs Python, Node.js and Java from conda-forge with their Kubernetes clients, unless they are there.
# Prints their directory, which pods mount. It needs Maven and micromamba, or another installer in WEIR_CONDA.
set -euo pipefail
umask 022
here=$(cd "$(dirname "$0")" && pwd)
requirements=$here/../../internal/python/requirements.txt
key=$(cat "$0" "$requirements" "$here"/node/package-lock.json "$here"/java/pom.xml | sha256sum | cut -c1-16)
out=${WEIR_NODES_TOOLS:-/var/cache/weir-nodes}/clients-$key
if [ ! -e "$out/complete" ]; then
  echo "installing the clients into $out" >&2
  rm -rf "$out"
  mkdir -p "$out"
  cp "$here"/node/package{,-lock}.json "$here"/java/pom.xml "$out"
  cd "$out"
  {
    mvn --quiet --batch-mode org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies -DoutputDirectory=jars
    "${WEIR_CONDA:-micromamba}" create --yes --quiet --prefix "$out/conda" --override-channels --channel conda-forge \
      python=3.15.1 pip nodejs=26.10.0 openjdk=25.0.2
    PATH=$out/conda/bin:$PATH
    pip install --quiet --disable-pip-version-check --root-user-action ignore --no-compile --no-deps --requirement "$requirements"
    npm ci --ignore-scripts --no-audit --no-fund
  } >&2
  touch complete
fi
echo "$out"
