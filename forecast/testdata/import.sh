#!/usr/bin/env bash
# Replaces the runs in this directory with those that `CLUSTER_SCRAPES=DIR make bench-cluster` has saved. README.md has more.
#
# usage: import.sh DIR...
set -euo pipefail
here=$(dirname "$0")
# The metrics that the forecast reads.
kept='^(process_(cpu_seconds_total|start_time_seconds)|disabled_metrics_total|kubernetes_build_info'
kept+='|apiserver_(request_total|longrunning_requests|init_events_total|(storage|resource)_objects|storage_events_received_total'
kept+='|(cache|storage)_list_(total|returned_objects_total|fetched_objects_total)|flowcontrol_priority_level_seat_utilization_count'
kept+='|watch_(events_total|events_sizes_sum|list_duration_seconds_count)'
kept+='|watch_cache_(events_received|consistent_read|initializations)_total))[{ ]|^kubernetes_feature_enabled\{name="WatchListCompression"'

rm -f "$here"/*.gz "$here/costs.tsv"
for directory in "$@"; do
  # In an outage the apiserver restarts, so its scrapes give no forecast.
  awk '$2 != "outage"' "$directory/costs.tsv" >> "$here/costs.tsv"
  for scrape in "$directory"/*-direct-*.gz; do
    [[ $scrape == *-outage-* ]] || gzip --decompress < "$scrape" | grep -E "$kept" | gzip -9 > "$here/${scrape##*/}"
  done
done
