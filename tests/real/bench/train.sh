#!/usr/bin/env bash
# Runs an instrumented weir under short forms of the benchmarks: train.sh WEIR DIRECTORY, both absolute. The raw
# profiles go to the directory. Code that never ran is optimized for size, so every role and the common reads occur.
# Gets from a mirror do not: at this size, too few arrive to share a proof.
set -euo pipefail
unset "${!BENCH_@}" "${!VERSUS_@}"
export WEIR_BIN=$1 LLVM_PROFILE_FILE=$2/%m.profraw
export BENCH_PERCENT=20 VERSUS_PODS=500 VERSUS_SIDES='one process|local replica|over shards'
run=$(dirname "$0")/run.sh

BENCH_PERCENT=30 "$run" fleet
"$run" defaults
"$run" cpu
BENCH_PARTS='whole|agents list|passed through' "$run" offload
