#!/usr/bin/env bash
# Runs the tests of `cargo test --workspace`, but several test binaries at a time, with a line for each.
# It must work with the bash 3.2 and the BSD tools of macOS.
set -euo pipefail
cd "$(dirname "$0")/.."
logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
target=${CARGO_TARGET_DIR:-target}
mkdir -p "$target"
target=$(cd "$target" && pwd)
export logs CARGO_BIN_EXE_weir=$target/debug/weir
# jemalloc takes minutes to compile, so only the gate asks for it.
cargo_test=("${CARGO:-cargo}" test --workspace)
[ -n "${WEIR_JEMALLOC:-}" ] || cargo_test+=(--no-default-features)
export repeat=${cargo_test[*]}
# `make test-rest` reads the output of a run that has passed.
results=$target/test-results.log
failures=$target/test-failures.log
rm -f "$results"
# macOS starts with 256 open files.
[ "$(ulimit -Sn)" = unlimited ] || [ "$(ulimit -Sn)" -ge 10240 ] || ulimit -Sn 10240 2> /dev/null || ulimit -Sn hard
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

# run_job CRATE_DIRECTORY BINARY
run_job() {
  local name
  name=$(basename "$1")/$(basename "${2%-*}")
  if [ "$name" = tests/simulated ]; then
    run "$name" "$1" "$2" --skip nodes::
    # Each of these tests runs several nodes. Eight at a time on one core miss the nodes' own liveness deadlines.
    run tests/nodes "$1" "$2" --test-threads 3 nodes::
  else
    run "$name" "$1" "$2"
  fi
}
export -f run run_job

# The simulated scenarios take longest, so they start first.
"${cargo_test[@]}" --no-run --message-format json-render-diagnostics |
  sed -n '/"profile":{[^}]*"test":true/s/.*"manifest_path":"\([^"]*\)\/Cargo.toml".*"executable":"\([^"]*\)".*/\1|\2/p' |
  awk '/\/simulated-/ { print; next } { rest = rest $0 "\n" } END { printf "%s", rest }' > "$logs/binaries"
tr '|\n' '\0\0' < "$logs/binaries" | xargs -0 -n 2 -P 3 bash -c 'run_job "$@"' run_job
run doc . "${cargo_test[@]}" --doc --no-fail-fast

passed=$(cat "$logs"/*.log | grep -ac '^test .* \.\.\. ok$' || true)
failed=$(cat "$logs"/*.log | grep -ac '^test .* \.\.\. FAILED$' || true)
if [ "$failed" -gt 0 ]; then
  cat "$logs"/*.failed > "$failures"
  printf '\nThese tests failed. Their output is in %s\n' "$failures"
  sed -n 's/^test \(.*\) \.\.\. FAILED$/  \1/p' "$failures"
fi
echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ] && [ "$passed" -gt 0 ] && cat "$logs"/*.log > "$results"
