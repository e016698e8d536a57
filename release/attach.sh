#!/usr/bin/env bash
# Creates the GitHub release of a tag, with the archives of dist.sh and their checksums: release/attach.sh TAG DIRECTORY
set -euo pipefail
shopt -s nullglob
tag=${1:?set TAG to the tag of the release, such as v1.2.3}
cd "$2"
archives=("weir-${tag#v}-"*.tar.gz)
if [ ${#archives[@]} = 0 ]; then
  echo "attach.sh: $2 has no archive of the tag's version; the tag must be \"v\" and the version in Cargo.toml" >&2
  exit 1
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
sha256sum "${archives[@]}" > "$work/SHA256SUMS"
gh release create --verify-tag --notes "CHANGELOG.md has the changes and the upgrade steps." -- "$tag" "${archives[@]}" "$work/SHA256SUMS"
