#!/usr/bin/env bash
# Builds what is missing and measures weir (WEIR_BIN, else target/debug/weir) beside the kube-apiserver that it reads from; prints Markdown.
#   VERSUS_PODS=10000    objects of about 7 KB     VERSUS_ROWS='gzip|node'     some of the rows
#   VERSUS_TOPOLOGY=processes     weir as 4 shard nodes and a proxy, instead of one process
#   VERSUS_MORE=1        the rest, as one process before 5,000 nodes: more rows, and latency, storm, memory
#   VERSUS_DOCUMENT=/path/performance.md     where a run of all rows with 10,000 pods leaves its tables
set -euo pipefail
cd "$(dirname "$0")/.."
exec go run ./versus
