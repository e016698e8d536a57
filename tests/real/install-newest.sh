#!/usr/bin/env bash
# Builds the newest kube-apiserver that the Go module proxy has, beside the programs that build.sh makes. Betas and release
# candidates count. Alphas do not, since the first of the next release is tagged before the current release is out.
# WEIR_NEWEST names another version, such as v1.38.0.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
out=$("$here/build.sh" etcd)
module=$(mktemp -d "$out/.newest.XXXXXX")
trap 'rm -rf "$module"' EXIT
cd "$module"

# A new release of Kubernetes often needs a new release of Go, which the go command then downloads.
export GOTOOLCHAIN=auto GOWORK=off
version=${WEIR_NEWEST:-$(go list -m -f '{{join .Versions "\n"}}' -versions k8s.io/kubernetes | grep '^v1\.' | grep -v -- -alpha | tail -n 1)}
if ! [[ $version =~ ^v1\.([0-9]+)\.[0-9]+(-[a-z]+\.[0-9]+)?$ ]]; then
  echo "$version is not a version of Kubernetes such as v1.38.0" >&2
  exit 1
fi
minor=${BASH_REMATCH[1]}
program=kube-apiserver-$version

# requirements: prints a go.mod. Kubernetes takes its libraries from its own tree, so another module must name their published versions.
requirements() {
  local original
  original=$(go list -m -f '{{.GoMod}}' "k8s.io/kubernetes@$version")
  echo "module weir.dev/tests/real/newest"
  grep '^go ' "$original"
  echo "require k8s.io/kubernetes $version"
  awk -v version="v0.${version#v1.}" '$2 == "=>" && $3 ~ /^\.\/staging\// { print "replace", $1, "=>", $1, version }' "$original"
}

if [ ! -x "$out/$program" ]; then
  echo "building $program into $out" >&2
  requirements > requirements
  mv requirements go.mod
  cp "$here/cmd/kube-apiserver/main.go" .
  stamps=
  for package in k8s.io/component-base/version k8s.io/client-go/pkg/version; do
    stamps+=" -X $package.gitVersion=$version -X $package.gitMajor=1 -X $package.gitMinor=$minor"
  done
  go build -mod=mod -buildvcs=false -tags built -gcflags=all=-dwarf=false -ldflags "-s -w$stamps" -o "$program" .
  # The rename makes the binary appear whole or not at all.
  mv "$program" "$out/"
fi
ln -sf "$program" "$out/kube-apiserver-newest"
echo "the newest kube-apiserver is $version" >&2
