#!/usr/bin/env bash
# Unpacks the HAProxy of the series that the chart names, and prints a directory with the command `haproxy`.
# Debian has that series only in its suites in development, so it runs with their loader and libraries. The system's packages stay as they are.
set -euo pipefail
series=$(sed -n 's|^  image: .*/haproxy:||p' "$(dirname "$0")/../../deploy/chart/values.yaml")
out=${XDG_CACHE_HOME:-$HOME/.cache}/weir-haproxy/$series-$(sha256sum < "$0" | cut -c1-16)
if [ ! -x "$out/bin/haproxy" ]; then
  rm -rf "$out"
  mkdir -p "$out"/{bin,apt/lists/partial}
  cd "$out/apt"
  for suite in sid experimental; do
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian $suite main"
  done > sources.list
  apt=(apt-get -qq -o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$PWD/lists"
    -o Dir::State::Status=/dev/null -o "Dir::Cache=$PWD" -o "APT::Sandbox::User=$(id -un)")
  "${apt[@]}" update >&2
  "${apt[@]}" download "haproxy=$series.*" libc6 libcrypt1 libgcc-s1 libjemalloc2 liblua5.4-0 libopentracing-c-wrapper0t64 \
    libopentracing1 libpcre2-8-0 libssl3t64 libstdc++6 libzstd1 zlib1g >&2
  for package in *.deb; do dpkg --extract "$package" "$out/debian"; done
  cd "$out"
  rm -r apt
  loader=$(find "$out/debian" -type f -name 'ld-linux*')
  printf '#!/bin/sh\nexec "%s" --library-path "%s" "%s" "$@"\n' "$loader" "${loader%/*}" "$out/debian/usr/sbin/haproxy" > bin/haproxy
  sh bin/haproxy -v >&2
  chmod +x bin/haproxy
fi
echo "$out/bin"
