#!/usr/bin/env bash
# The runner of the Rust tests. It runs those of `cargo test --workspace`, but several test binaries at a time, with a line
# for each.
# It must work with the bash 3.2 and the BSD tools of macOS.
set -euo pipefail
cd "$(dirname "$0")/.."
logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
target=${CARGO_TARGET_DIR:-target}
mkdir -p "$target"
target=$(cd "$target" && pwd)
export logs CARGO_BIN_EXE_weir=$target/debug/weir
# jemalloc takes minutes to compile. `make dev` has the same features, so its build is reused.
cargo_test=("${CARGO:-cargo}" test --workspace --no-default-features)
export repeat=${cargo_test[*]}
# macOS starts with 256 open files.
[ "$(ulimit -Sn)" = unlimited ] || [ "$(ulimit -Sn)" -ge 10240 ] || ulimit -Sn 10240 2> /dev/null || ulimit -Sn hard
# The gate reads the output of all tests.
results=$target/test-results.log
failures=$target/test-failures.log
rm -f "$results" "$failures"
# BSD's sed fails on output that is not valid in the locale.
export LC_ALL=C

# run NAME DIRECTORY COMMAND...
run() {
  local name=$1 directory=$2 verdict=ok
  local log=$logs/${name//\//-}.log
  shift 2
  SECONDS=0
  if ! (cd "$directory" && "$@") > "$log" 2>&1; then
    verdict=FAIL
    grep -av '^test .* ok$' "$log"
    sed -n "s|^test \([^ ]*\).* \.\.\. FAILED$|repeat: $repeat \1|p" "$log"
    grep -aq ' \.\.\. FAILED$' "$log" || echo "test $name ... FAILED" >> "$log"
    cp "$log" "$log.failed"
  fi
  printf '%-5s %-36s %3d s\n' "$verdict" "$name" "$SECONDS"
}

# run_binary CRATE_DIRECTORY BINARY
run_binary() {
  run "$(basename "$1")/$(basename "${2%-*}")" "$1" "$2"
}
export -f run run_binary

# Three binaries at a time fill the waits for timers. More threads in each would starve the tests that run in real time.
# The simulated scenarios take longest, so they start first. --tests leaves out the examples, which the gate builds.
"${cargo_test[@]}" --tests --no-run --message-format json-render-diagnostics |
  sed -n '/"profile":{[^}]*"test":true/s/.*"manifest_path":"\([^"]*\)\/Cargo.toml".*"executable":"\([^"]*\)".*/\1|\2/p' |
  awk '/\/simulated-/ { print; next } { rest = rest $0 "\n" } END { printf "%s", rest }' > "$logs/binaries"
tr '|\n' '\0\0' < "$logs/binaries" | xargs -0 -n 2 -P 3 bash -c 'run_binary "$@"' run_binary
run doc . "${cargo_test[@]}" --doc --no-fail-fast

cat "$logs"/*.log > "$results"
passed=$(grep -ac '^test .* \.\.\. ok$' "$results" || true)
failed=$(grep -ac '^test .* \.\.\. FAILED$' "$results" || true)
grep -a '^repeated read ' "$results" || true
if [ "$failed" -gt 0 ]; then
  cat "$logs"/*.failed > "$failures"
  printf '\nThese tests failed. Their output is in %s\n' "$failures"
  sed -n 's/^test \(.*\) \.\.\. FAILED$/  \1/p' "$failures"
fi
echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ] && [ "$passed" -gt 0 ]
