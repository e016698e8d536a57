#!/usr/bin/env bash
# Builds the release of JobSet that cmd/jobset/go.mod pins, as jobset and, with our changes, as jobset-sharded, and prints their
# directory. That also has the changed copy of JobSet's module, with its manifests. A second run needs no network.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$here/cmd/jobset"
module=sigs.k8s.io/jobset
# Each checkout has a directory, since jobset-sharded holds the checkout's library.
key=$({ echo "$here"; cat go.mod go.sum sharding.go "$here/install-jobset.sh"; } | sha256sum | cut -c1-16)
out=${WEIR_REAL_BIN:-$HOME/.cache/weir-real}/jobset-$key

# substitute FILE PATTERN REPLACEMENT: changes the one line that matches an extended regular expression.
substitute() {
  local file=$1 pattern=$2 replacement=$3 matches
  matches=$(grep -cE "$pattern" "$file" || true)
  if [ "$matches" != 1 ]; then
    echo "${matches:-no} lines of $file match $pattern, and one should; adapt install-jobset.sh to this release of JobSet" >&2
    exit 1
  fi
  sed -i -E "s/$pattern/$replacement/" "$file"
}

if [ ! -d "$out/source" ]; then
  echo "building JobSet into $out" >&2
  mkdir -p "$out"
  copy=$(mktemp -d "$out/.source.XXXXXX")
  trap 'rm -rf "$copy"' EXIT
  go mod download "$module"
  cp -R --no-preserve=mode -T "$(go list -m -f '{{.Dir}}' "$module")" "$copy"
  cp sharding.go "$copy/pkg/controllers/weir_sharding.go"
  substitute "$copy/main.go" 'NewManager\((\w+), (\w+)\)' 'NewManager(\1, controllers.ShardedOptions(\1, \2))'
  substitute "$copy/pkg/controllers/jobset_controller.go" '(\w+)\.Complete\((\w+)\)' 'CompleteSharded(mgr, \1, \2)'
  cp go.mod "$out/sharded.mod"
  cp go.sum "$out/sharded.sum"
  go mod edit -replace "$module=$out/source" "$out/sharded.mod"
  # The rename comes last, so a directory with the source is complete.
  mv -T "$copy" "$out/source"
fi

# These run every time, so that a change in controllers/go reaches the program. Go leaves a current program as it is.
go build -buildvcs=false -ldflags '-s -w' -o "$out/jobset" "$module"
go build -buildvcs=false -ldflags '-s -w' -modfile "$out/sharded.mod" -o "$out/jobset-sharded" "$module"
echo "$out"
