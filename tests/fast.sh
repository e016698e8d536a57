#!/usr/bin/env bash
# Runs the Rust test binaries three at a time, with a line for each. `make test` also runs what is skipped here: the doc tests,
# the simulated scenarios over shard nodes, and the tests that need a browser.
set -euo pipefail
cd "$(dirname "$0")/.."
logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
export logs CARGO_BIN_EXE_weir=${CARGO_TARGET_DIR:-$PWD/target}/debug/weir

# run CRATE_DIRECTORY BINARY
run() {
  local name log verdict=ok
  name=$(basename "$1")/$(basename "${2%-*}")
  log=$logs/$(basename "$2")
  SECONDS=0
  local skipped=(--skip scenarios:: --skip monitoring::the_page_ --skip monitoring::a_proxy_and_a_shard_node_)
  if ! (cd "$1" && "$2" "${skipped[@]}") > "$log" 2>&1; then
    verdict=FAIL
    grep -av '^test .* ok$' "$log"
    sed -n 's/^test \(.*\) \.\.\. FAILED$/repeat: tests\/with-build-cache.sh cargo test --workspace \1/p' "$log"
    grep -aq ' \.\.\. FAILED$' "$log" || echo "test $name ... FAILED" >> "$log"
  fi
  printf '%-5s %-36s %3d s\n' "$verdict" "$name" "$SECONDS"
}
export -f run

# The simulated scenarios take longest, so they start first.
cargo test --workspace --no-run --message-format json-render-diagnostics |
  sed -n '/"profile":{[^}]*"test":true/s/.*"manifest_path":"\([^"]*\)\/Cargo.toml".*"executable":"\([^"]*\)".*/\1\t\2/p' |
  awk '/\/simulated-/ { print; next } { rest = rest $0 "\n" } END { printf "%s", rest }' > "$logs/.binaries"
tr '\t\n' '\0\0' < "$logs/.binaries" | xargs -0 -n 2 -P 3 bash -c 'run "$@"' run

passed=$(cat "$logs"/* | grep -ac '^test .* \.\.\. ok$' || true)
failed=$(cat "$logs"/* | grep -ac '^test .* \.\.\. FAILED$' || true)
echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ] && [ "$passed" -gt 0 ]
