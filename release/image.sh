#!/usr/bin/env bash
# Writes a weir binary as a container image, without a builder: release/image.sh BINARY ARCHIVE [NAME:TAG]
# The default name is weir:VERSION, as in the chart. The libraries and the CA bundle are this machine's, and the same
# files give the same archive. That is an OCI layout, with the manifest.json that `docker load` reads.
set -euo pipefail
shopt -s nullglob
export LC_ALL=C
umask 022

fail() {
  echo "image.sh: $1" >&2
  exit 1
}

[ $# = 2 ] || [ $# = 3 ] || fail "usage: release/image.sh BINARY ARCHIVE [NAME:TAG]"
[ "$(uname -s)" = Linux ] || fail "the image is made of this machine's files, so it needs Linux. Build deploy/Dockerfile instead."
shopt -s inherit_errexit
case $(uname -m) in
  x86_64) architecture=amd64 ;;
  aarch64) architecture=arm64 ;;
  ppc64le | s390x | riscv64) architecture=$(uname -m) ;;
  *) fail "the architecture $(uname -m) is not supported" ;;
esac
checkout=$(cd "$(dirname "$0")/.." && pwd)
binary=$(realpath -m "$1")
archive=$(realpath -m "$2")
[ ! -d "$archive" ] || fail "$2 is a directory; name the archive's file"
[ "$archive" != "$binary" ] || fail "the archive would overwrite the binary $1"

version_line='^weir ([^ ]+)( \(([0-9a-z-]+)\))?$'
[[ $("$binary" --version) =~ $version_line ]] || fail "$1 is not a weir binary that runs on this machine"
version=${BASH_REMATCH[1]}
commit=${BASH_REMATCH[3]}

name=${3:-weir:$version}
word='[a-z0-9]+(([._]|__|-+)[a-z0-9]+)*'
reference="^($word(:[0-9]+)?/)?$word(/$word)*:[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}\$"
[[ $name =~ $reference ]] || fail "\"$name\" is not a lower-case image name with a tag, such as registry.example.com/weir:local"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root
layout=$work/layout

# full_name prints the name as a kubelet asks for it, since containerd does not complete the name of an import.
full_name() {
  local path=${name#docker.io/}
  if [[ $path != */* ]]; then
    echo "docker.io/library/$path"
  elif [[ ${path%%/*} == *[.:]* || $path == localhost/* ]]; then
    echo "$path"
  else
    echo "docker.io/$path"
  fi
}

# add_libraries FILE copies the libraries that a file is linked with into /lib, and the loader to its own path.
add_libraries() {
  local library arrow source
  while read -r library arrow source _; do
    if [[ $library == /* ]]; then
      install -D "$library" "$root$library"
    elif [ "$arrow" = '=>' ]; then
      install -D "$source" "$root/lib/$library"
    fi
  done < <(ldd "$1" 2> /dev/null)
}

# Before version 2.34, glibc resolves names with modules that it loads at run time.
add_resolver() {
  local libc module
  libc=$(ldd "$binary" 2> /dev/null | sed -n 's/.*libc\.so\.6 => \([^ ]*\).*/\1/p') || true
  [ -n "$libc" ] || return 0
  for module in "${libc%/*}"/libnss_{dns,files}.so.[0-9]; do
    install "$module" "$root/lib"
    add_libraries "$module"
  done
  echo 'hosts: files dns' > "$root/etc/nsswitch.conf"
}

add_ca_bundle() {
  local bundle
  for bundle in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/ca-bundle.pem; do
    if [ -s "$bundle" ]; then
      install -D -m 644 "$bundle" "$root/etc/ssl/certs/ca-certificates.crt"
      return
    fi
  done
  fail "this machine has no CA bundle; install the package ca-certificates"
}

add_licenses() {
  local file
  install -D -m 644 "$checkout/LICENSE" "$root/usr/share/doc/weir/LICENSE"
  "$checkout/release/licenses.sh" "$root/usr/share/doc/weir/licenses"
  # Those of the libraries and the bundle, where Debian's and Fedora's families keep them.
  for file in /usr/share/doc/{libc6,libgcc-s1,ca-certificates}/copyright /usr/share/common-licenses/{GPL-3,LGPL-2.1,MPL-2.0} \
    /usr/share/licenses/{glibc,libgcc}/*; do
    [ ! -f "$file" ] || install -D -m 644 "$file" "$root$file"
  done
}

# pack DIRECTORY prints a tar file without times, owners or the order of the file system.
pack() {
  (cd "$1" && tar --create --format gnu --sort name --mtime @0 --owner 0 --group 0 --numeric-owner -- *)
}

digest() { sha256sum | cut -d' ' -f1; }

# store moves stdin into a blob, and prints its digest.
store() {
  local sum
  sum=$(tee "$work/blob" | digest)
  mv "$work/blob" "$layout/blobs/sha256/$sum"
  echo "$sum"
}

# descriptor TYPE DIGEST prints the JSON fields that refer to a blob.
descriptor() {
  printf '"mediaType": "application/vnd.oci.image.%s", "digest": "sha256:%s", "size": %s' \
    "$1" "$2" "$(wc -c < "$layout/blobs/sha256/$2")"
}

mkdir -p "$root"/{etc,tmp,usr/local/bin} "$layout/blobs/sha256"
strip -o "$root/usr/local/bin/weir" "$binary"
add_libraries "$binary"
add_resolver
add_ca_bundle
add_licenses
# Any user can run the image, whatever the modes of the sources were.
chmod -R u=rwX,go=rX,a-s "$root"
chmod 1777 "$root/tmp"

pack "$root" > "$work/layer.tar"
layer=$(gzip --no-name < "$work/layer.tar" | store)
# The user is a number, because a kubelet cannot tell from a name that it is not root.
# OPENSSL_armcap hides arm64's random instruction from aws-lc, which aborts on hosts where it fails (aws/aws-lc#3453).
# aws-lc keeps its other sources of entropy. Builds for other architectures do not read the variable.
config=$(store << JSON
{
  "architecture": "$architecture",
  "os": "linux",
  "created": "1970-01-01T00:00:00Z",
  "config": {
    "User": "65532:65532",
    "Entrypoint": ["/usr/local/bin/weir"],
    "Env": ["PATH=/usr/local/bin", "LD_LIBRARY_PATH=/lib", "OPENSSL_armcap=~0x20000"],
    "Labels": {
      "org.opencontainers.image.title": "weir",
      "org.opencontainers.image.description": "A cache that takes read load off the Kubernetes API server",
      "org.opencontainers.image.licenses": "Apache-2.0",
      "org.opencontainers.image.version": "$version",
      "org.opencontainers.image.revision": "$commit"
    }
  },
  "rootfs": {"type": "layers", "diff_ids": ["sha256:$(digest < "$work/layer.tar")"]},
  "history": [{"created": "1970-01-01T00:00:00Z", "created_by": "release/image.sh"}]
}
JSON
)
manifest=$(store << JSON
{
  "schemaVersion": 2,
  "mediaType": "application/vnd.oci.image.manifest.v1+json",
  "config": {$(descriptor config.v1+json "$config")},
  "layers": [{$(descriptor layer.v1.tar+gzip "$layer")}]
}
JSON
)
cat > "$layout/index.json" << JSON
{
  "schemaVersion": 2,
  "mediaType": "application/vnd.oci.image.index.v1+json",
  "manifests": [{
    $(descriptor manifest.v1+json "$manifest"),
    "platform": {"architecture": "$architecture", "os": "linux"},
    "annotations": {"io.containerd.image.name": "$(full_name)", "org.opencontainers.image.ref.name": "${name##*:}"}
  }]
}
JSON
cat > "$layout/manifest.json" << JSON
[{"Config": "blobs/sha256/$config", "RepoTags": ["$name"], "Layers": ["blobs/sha256/$layer"]}]
JSON
echo '{"imageLayoutVersion": "1.0.0"}' > "$layout/oci-layout"
chmod -R u=rwX,go=rX,a-s "$layout"

mkdir -p "$(dirname "$archive")"
pack "$layout" > "$archive"
echo "$2 has the image $name for linux/$architecture, with the digest sha256:$manifest."
