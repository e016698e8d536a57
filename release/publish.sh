#!/usr/bin/env bash
# Publishes the last commit: release/publish.sh REGISTRY [DIRECTORY]
# It pushes the image to REGISTRY/weir, and a chart that runs this image to REGISTRY/charts/weir. DIRECTORY saves the
# build: it holds the output of dist.sh, from one machine for each architecture.
set -euo pipefail
shopt -s nullglob
export LC_ALL=C

fail() {
  echo "publish.sh: $1" >&2
  exit 1
}

registry=${1:-}
registry=${registry%/}
word='[a-z0-9]+(([._]|__|-+)[a-z0-9]+)*'
host_and_path="^(localhost|[a-z0-9-]+(\.[a-z0-9-]+)+|[a-z0-9.-]+:[0-9]+)(/$word)*\$"
[[ $registry =~ $host_and_path ]] ||
  fail "set REGISTRY to a registry's host and an optional path, in lower case and without a scheme, such as registry.example.com/team"
command -v skopeo > /dev/null || fail "pushing the image needs skopeo; install it"
[ "$(uname -s)" = Linux ] || fail "publishing needs Linux"

checkout=$(cd "$(dirname "$0")/.." && pwd)
dist=${2:-$checkout/target/dist}
head=$(git -C "$checkout" rev-parse HEAD)
version=$(git -C "$checkout" show HEAD:deploy/chart/Chart.yaml | sed -n 's/^version: //p')
image=$registry/weir
chart=$registry/charts/weir
command -v helm > /dev/null || PATH=$("$checkout/tests/tools/build.sh" helm):$PATH
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# As for Docker and containerd, a registry on loopback speaks plain HTTP.
has_tls=true
helm_flags=()
loopback='^(localhost|127(\.[0-9]+){3})(:[0-9]+)?(/|$)'
if [[ $registry =~ $loopback ]]; then
  has_tls=false
  helm_flags=(--plain-http)
fi

# merge_images writes one OCI layout, whose index lets each node pull the image for its architecture.
merge_images() {
  local archives=("$dist/weir-image-$version-"*.tar) archive architecture commit manifests=()
  [ ${#archives[@]} != 0 ] || fail "$dist has no image of weir $version; \`make dist\` builds one"
  mkdir "$work/layout"
  for archive in "${archives[@]}"; do
    tar --extract --directory "$work/layout" blobs oci-layout < "$archive"
    # skopeo would split a path at a colon.
    ln --symbolic --force "$(realpath "$archive")" "$work/image.tar"
    skopeo inspect --raw "oci-archive:$work/image.tar" > "$work/manifest"
    skopeo inspect --format '{{.Architecture}} {{index .Labels "org.opencontainers.image.revision"}}' \
      "oci-archive:$work/image.tar" > "$work/labels"
    read -r architecture commit < "$work/labels"
    [[ $commit =~ ^[0-9a-f]{8,}$ ]] || fail "$archive names no commit; build it with \`make dist\`"
    [[ $head == "$commit"* ]] || fail "$archive is of the commit $commit, and not of the last one; build it again, or remove it"
    manifests+=("{$(descriptor manifest "$work/manifest"), \"platform\": {\"architecture\": \"$architecture\", \"os\": \"linux\"}}")
  done
  index "${manifests[@]}" > "$work/index"
  cp "$work/index" "$work/layout/blobs/sha256/$(digest "$work/index")"
  index "{$(descriptor index "$work/index")}" > "$work/layout/index.json"
}

digest() { sha256sum < "$1" | cut -d' ' -f1; }

# descriptor TYPE FILE prints the JSON fields that refer to a file.
descriptor() {
  printf '"mediaType": "application/vnd.oci.image.%s.v1+json", "digest": "sha256:%s", "size": %s' "$1" "$(digest "$2")" "$(wc -c < "$2")"
}

# index DESCRIPTOR... prints an OCI index.
index() {
  local IFS=,
  printf '{"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": [%s]}' "$*"
}

package_chart() {
  [ -f "$dist/weir-$version.tgz" ] || fail "$dist has no chart of weir $version; \`make dist\` builds one"
  tar --extract --gzip --directory "$work" < "$dist/weir-$version.tgz"
  sed --in-place "s|^  repository: weir\$|  repository: $image|" "$work/weir/values.yaml"
  helm package "$work/weir" --destination "$work" > /dev/null
}

# is_published REPOSITORY succeeds if the registry has the version, and leaves its manifest in $work/published. It
# returns a failure only if the registry says that the version is absent. Any other answer ends the script.
is_published() {
  skopeo inspect --raw --tls-verify=$has_tls "docker://$1:$version" > "$work/published" 2> "$work/error" && return
  # skopeo gives the registry's error code only as text. Harbor has a code of its own, which skopeo calls "unknown".
  local absent='reading manifest [^ ]+ in [^ ]+: (manifest unknown|name unknown|unknown: (artifact|repository) [^ ]+ not found)'
  [[ $(< "$work/error") =~ $absent ]] && return 1
  cat "$work/error" >&2
  fail "cannot tell whether $1:$version exists, so nothing was pushed. $remedy"
}

# Nodes keep the image that they have for a tag, so a cluster would run two builds under one version.
refuse() { fail "$1:$version is already published; give this release a new version${2:-}"; }

remedy="Check the login, and whether that repository must be created first."
if [ -z "${2:-}" ]; then
  if is_published "$chart"; then refuse "$chart"; fi
  if is_published "$image"; then refuse "$image" ", or complete an interrupted run with DIST=$dist"; fi
  # The image brings its own C library, and the archive is not pushed.
  WEIR_ANY_GLIBC=1 "$checkout/release/dist.sh" "$dist"
fi
remedy+=" DIST=$dist then saves another build."
merge_images
package_chart
if is_published "$chart"; then refuse "$chart"; fi
# The chart comes last, so that it never names a missing image. An interrupted run can be repeated with the same image.
if is_published "$image"; then
  cmp --silent "$work/published" "$work/index" || refuse "$image"
else
  skopeo copy --all --dest-tls-verify=$has_tls "oci:$work/layout" "docker://$image:$version" ||
    fail "cannot push the image to $image. $remedy"
fi
helm push "${helm_flags[@]}" "$work/weir-$version.tgz" "oci://$registry/charts" ||
  fail "cannot push the chart to $chart. $remedy"
echo "weir $version is published. To install it:"
echo "  helm install weir oci://$chart --version $version --namespace weir --create-namespace --wait" "${helm_flags[@]}"
