#!/usr/bin/env bash
# Fails if a Linux binary, of any architecture, needs a newer glibc than a release may: release/glibc.sh BINARY
set -euo pipefail
export LC_ALL=C
# The glibc version of RHEL 9. Ubuntu 22.04 has 2.35, and Debian 12 has 2.36.
floor=2.34
binary=${1:?usage: release/glibc.sh BINARY}

fail() {
  echo "glibc.sh: $1" >&2
  exit 1
}

needed=$(readelf --version-info --wide "$binary" | grep --only-matching 'Name: GLIBC_[^ ]*' | cut -d' ' -f2) ||
  fail "cannot read the glibc versions that $binary needs"
# A name without a number, such as GLIBC_ABI_DT_RELR, sorts last. All such names are newer than the floor.
newest=$(printf '%s\n' "$needed" "GLIBC_$floor" | sort --version-sort | tail -n 1)
[ "$newest" = "GLIBC_$floor" ] || fail "$binary needs $newest, and a release must start with glibc $floor. Build it on Debian 12."
