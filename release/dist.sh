#!/usr/bin/env bash
# Builds a release from the last commit: release/dist.sh [DIRECTORY]. The default is target/dist. It writes the
# archive with the binary and the manual, the packaged chart, on Linux the image, and SHA256SUMS.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
out=$(realpath -m "${1:-$root/target/dist}")
work=$(mktemp -d)
target=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
host=$(rustc -vV | sed -n 's/^host: //p')
# Cargo never looks for changes in its own checkouts, so it would take any earlier build of weir for this commit's.
# Later it would take this build for the working tree's.
forget_build() { "$root/tests/forget-build.sh" "$target"{,/"$host"}/release; }
trap 'rm -rf "$work"; forget_build' EXIT
forget_build

[ -z "$(git -C "$root" status --porcelain)" ] || echo "dist.sh: uncommitted changes are left out" >&2
commit=$(git -C "$root" rev-parse HEAD)
mkdir "$work/source"
git -C "$root" archive "$commit" | tar -x -C "$work/source"
cd "$work/source"

# These fail, if at all, before the long build.
release/licenses.sh "$work/licenses"
release/book.py . "$work/manual" > /dev/null
command -v helm > /dev/null || PATH=$(tests/tools/build.sh helm):$PATH
helm package deploy/chart --destination "$work" > /dev/null

# The README's way to install from a repository.
CARGO_TARGET_DIR=$target WEIR_COMMIT=${commit:0:8} \
  cargo install --force --locked --target "$host" --git "file://$root" --rev "$commit" weir-cli --root "$work"
# cargo install has moved the binary away, and a profiler needs one with symbols.
cp "$work/bin/weir" "$target/$host/release/weir"
if [[ $host == *-linux-gnu && -z ${WEIR_ANY_GLIBC:-} ]] && ! release/glibc.sh "$work/bin/weir"; then
  echo "dist.sh: for your own use, WEIR_ANY_GLIBC=1 accepts this build" >&2
  exit 1
fi
version=$("$work/bin/weir" --version | cut -d' ' -f2)
name=weir-$version-$host
package=$work/$name

mkdir -p "$package/completions"
strip -o "$package/weir" "$work/bin/weir"
"$package/weir" completion bash > "$package/completions/weir.bash"
"$package/weir" completion zsh > "$package/completions/_weir"
"$package/weir" completion fish > "$package/completions/weir.fish"
cp LICENSE "$package"
cp release/archive-readme.txt "$package/README.txt"
mv "$work/licenses" "$work/manual" "$package"

mkdir -p "$out"
files=("$name.tar.gz" "weir-$version.tgz")
tar -c -z -f "$out/$name.tar.gz" -C "$work" --owner 0 --group 0 --sort name "$name"
mv "$work/weir-$version.tgz" "$out"
if [[ $host == *-linux-* ]]; then
  files+=("weir-image-$version-$host.tar")
  release/image.sh "$package/weir" "$out/${files[2]}"
fi
cd "$out"
sha256sum "${files[@]}" | tee SHA256SUMS
echo "The release is in $out."
