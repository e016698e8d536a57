#!/usr/bin/env bash
# Lists the crates in the binary with their licences in DIRECTORY/INDEX, and copies the licence files that each ships,
# those of bundled C code included: release/licenses.sh DIRECTORY
set -euo pipefail
out=$(realpath -m "${1:?usage: release/licenses.sh DIRECTORY}")
cd "$(dirname "$0")/.."
mkdir -p "$out"
# Vulnerability scanners find the crates' versions by this file's name, in the archive and in both images.
cp Cargo.lock "$out"
cargo tree --locked --package weir-cli --edges normal,no-proc-macro --prefix none --format '{p} {l}' --color never |
  grep -v '^weir-' | sed 's/ (\*)$//' | LC_ALL=C sort -u > "$out/INDEX"
while read -r crate version _; do
  sources=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$crate-${version#v}")
  (cd "${sources[0]}/.." && find "${sources[0]##*/}" -type f -iregex '.*/\(licen[cs]e\|copying\|copyright\|notice\)[^/]*' \
    ! -name '*.rs' -exec cp --parents --target-directory "$out" {} +)
done < "$out/INDEX"
