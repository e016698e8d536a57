#!/usr/bin/env bash
# Builds the named programs, by default etcd, kube-apiserver and kubectl, and prints their directory:
# ${WEIR_REAL_BIN:-~/.cache/weir-real}/<hash of the sources>, where every checkout finds them again.
# The others are controllers, e2e, hollow, kube-controller-manager, kube-scheduler, and kube-apiserver-older, which is of the
# previous release.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$here"
key=$(cat go.sum cmd/{etcd,kube-apiserver,kubectl,controllers,e2e,kube-controller-manager,kube-scheduler}/main.go cmd/hollow/*.go \
  cmd/kube-apiserver-older/{go.sum,main.go} build.sh | sha256sum | cut -c1-16)
out=${WEIR_REAL_BIN:-$HOME/.cache/weir-real}/$key
mkdir -p "$out"

# stamps: what the linker is told of the version of Kubernetes that the module here requires.
stamps() {
  local version package
  version=$(go list -m -f '{{.Version}}' k8s.io/kubernetes)
  IFS=. read -r major minor _ <<< "${version#v}"
  for package in k8s.io/component-base/version k8s.io/client-go/pkg/version; do
    echo "-X $package.gitVersion=$version -X $package.gitMajor=$major -X $package.gitMinor=$minor"
  done
}

# program NAME MODULE PACKAGE ARGUMENTS...: builds one.
program() {
  local name=$1 module=$2 package=$3 partial=$out/.$1.$$; shift 3
  echo "building $name into $out" >&2
  # The rename makes a binary appear whole or not at all, also when a build is interrupted, or when two checkouts build at once.
  (cd "$module" && go build -buildvcs=false -tags built -ldflags "-s -w $(stamps | tr '\n' ' ')" "$@" -o "$partial" "$package")
  mv "$partial" "$out/$name"
}

# The files with the specs that are run, and what those share. They are compiled into a package of this module: with all others,
# and what those need, the program would take five minutes to build.
specs=(aggregator certs chunking crd_watch custom_resource_definition discovery framework garbage_collector namespace protocol table_conversion
  watch watchlist webhook)

# overlay: has the compiler find them there.
overlay() {
  local source file separator='{"Replace": {'
  source=$(go list -f '{{.Dir}}' k8s.io/kubernetes/test/e2e/apimachinery)
  for file in "${specs[@]}"; do
    echo "$separator\"$here/cmd/e2e/apimachinery/$file.go\": \"$source/$file.go\""
    separator=,
  done
  echo '}}'
}

[ $# -gt 0 ] || set -- etcd kube-apiserver kubectl
for name in "$@"; do
  [ ! -x "$out/$name" ] || continue
  case $name in
    e2e) program e2e . ./cmd/e2e -overlay <(overlay) ;;
    kube-apiserver-older) program "$name" "cmd/$name" . ;;
    *) program "$name" . "./cmd/$name" ;;
  esac
done
echo "$out"
