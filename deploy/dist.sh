#!/usr/bin/env bash
# Builds a release from the last commit: deploy/dist.sh [DIRECTORY]. The default is target/dist. It writes the
# archive with the binary, the packaged chart, and SHA256SUMS. WEIR_PGO=1 adds profile-guided optimization, on Linux.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
out=$(realpath -m "${1:-$root/target/dist}")
work=$(mktemp -d)
target=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
host=$(rustc -vV | sed -n 's/^host: //p')
# Cargo never looks for changes in its own checkouts, so it would take any earlier build of weir for this commit's.
# Later it would take this build for the working tree's.
forget_build() { rm -rf "$target"{,/"$host"}/release/.fingerprint/weir-*; }
trap 'rm -rf "$work"; forget_build' EXIT
forget_build

[ -z "$(git -C "$root" status --porcelain)" ] || echo "dist.sh: uncommitted changes are left out" >&2
commit=$(git -C "$root" rev-parse HEAD)
mkdir "$work/source"
git -C "$root" archive "$commit" | tar -x -C "$work/source"
cd "$work/source"

# The README's way to install from a repository. With --target, build scripts are not instrumented.
build() {
  CARGO_TARGET_DIR=$target env -u RUSTC_WORKSPACE_WRAPPER \
    cargo install --force --locked --target "$host" --git "file://$root" --rev "$commit" weir-cli --root "$work"
}

# build_with FLAG adds a flag to RUSTFLAGS, in the form that allows spaces in a path.
build_with() {
  read -r -a flags <<< "${RUSTFLAGS:-}"
  flags+=("$1")
  CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f'; echo "${flags[*]}") build
}

if [ "${WEIR_PGO:-}" = 1 ]; then
  profdata=$(tests/tools/llvm-profdata.sh)
  build_with -Cprofile-generate
  if ! tests/real/bench/train.sh "$work/bin/weir" "$work/profiles"; then
    echo "dist.sh: the training failed. It needs an idle machine." >&2
    exit 1
  fi
  "$profdata" merge --output "$target/weir.profdata" "$work/profiles"
  build_with "-Cprofile-use=$target/weir.profdata"
  # The compiler silently ignores a profile whose symbols have other hashes.
  if ! "$profdata" show --covered "$target/weir.profdata" | grep -Ff <(nm "$work/bin/weir" | grep -o '[^ ]*weir_proxy[^ ]*') > /dev/null; then
    echo "dist.sh: the profile matches none of the binary's symbols, or it has none." >&2
    exit 1
  fi
  optimization="with profile-guided optimization"
else
  build
  optimization="without profile-guided optimization"
fi
# cargo install has moved the binary away, and a profiler needs one with symbols.
cp "$work/bin/weir" "$target/$host/release/weir"
version=$("$work/bin/weir" --version | cut -d' ' -f2)
name=weir-$version-$host
package=$work/$name

mkdir -p "$package/completions"
strip -o "$package/weir" "$work/bin/weir"
"$package/weir" completion bash > "$package/completions/weir.bash"
"$package/weir" completion zsh > "$package/completions/_weir"
"$package/weir" completion fish > "$package/completions/weir.fish"
cp LICENSE README.md "$package"

# The crates in the binary with their licences, and the licence files that each ships, those of bundled C code included.
mkdir "$package/licenses"
cargo tree --locked --package weir-cli --edges normal,no-proc-macro --prefix none --format '{p} {l}' |
  grep -v '^weir-' | sed 's/ (\*)$//' | sort -u > "$package/licenses/INDEX"
while read -r crate crate_version _; do
  sources=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$crate-${crate_version#v}")
  (cd "${sources[0]}/.." && find "${sources[0]##*/}" -type f -iregex '.*/\(licen[cs]e\|copying\|copyright\|notice\)[^/]*' \
    ! -name '*.rs' -exec cp --parents --target-directory "$package/licenses" {} +)
done < "$package/licenses/INDEX"

mkdir -p "$out"
tar -c -z -f "$out/$name.tar.gz" -C "$work" --owner 0 --group 0 --sort name "$name"
"$(tests/tools/build.sh helm)/helm" package deploy/chart --destination "$out" > /dev/null
cd "$out"
sha256sum "$name.tar.gz" "weir-$version.tgz" | tee SHA256SUMS
echo "The release is in $out. It was built $optimization."
