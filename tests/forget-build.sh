#!/usr/bin/env bash
# Makes Cargo compile weir's own crates again, and keeps their dependencies: tests/forget-build.sh PROFILE_DIRECTORY...
# `cargo clean` refuses a target directory that Cargo has not created itself.
set -euo pipefail
for directory in "$@"; do
  rm -rf "${directory:?}"/build/weir-*
done
