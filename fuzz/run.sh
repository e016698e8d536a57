#!/usr/bin/env bash
# Runs the named fuzz targets, or all of them, for WEIR_FUZZ_SECONDS each (default 60).
# libFuzzer's coverage instrumentation is an LLVM pass in every rustc, so this works on stable. With nightly,
# `cargo +nightly fuzz run TARGET` runs the same targets with sanitizers.
# Failing inputs go to fuzz/artifacts. After the fix, move the input to fuzz/seeds, which the tests run.
set -euo pipefail
cd "$(dirname "$0")"
seconds=${WEIR_FUZZ_SECONDS:-60}
host=$(rustc -vV | sed -n 's/^host: //p')
export RUSTFLAGS="-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
-Cllvm-args=-sanitizer-coverage-pc-table -Cllvm-args=-sanitizer-coverage-trace-compares"
# With an explicit --target, RUSTFLAGS does not apply to build scripts and procedural macros.
cargo build --quiet --release --target "$host"
targets=("$@")
[ $# -gt 0 ] || mapfile -t targets < <(cd targets && ls | sed 's/\.rs$//')
failed=()
for target in "${targets[@]}"; do
  echo "== $target"
  mkdir -p "corpus/$target" artifacts
  seeds=("seeds/$target")
  [ "$target" != messages ] || seeds+=(../proto/tests/golden)
  "target/$host/release/$target" -max_total_time="$seconds" -max_len=4096 -timeout=10 -verbosity=0 -print_final_stats=1 \
    -artifact_prefix="artifacts/$target-" "corpus/$target" "${seeds[@]}" || failed+=("$target")
done
[ ${#failed[@]} -eq 0 ] || { echo "failing targets: ${failed[*]}"; exit 1; }
