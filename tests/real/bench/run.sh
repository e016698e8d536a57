#!/usr/bin/env bash
# Builds what is missing, runs a subcommand of the benchmark driver, and prints Markdown. README.md has the methods.
#
# For all subcommands:
#   WEIR_BIN                   the weir under test; by default the build of `make test-all`
#   BENCH_BUILD='profile bench'  follows weir's version above each table, to say how WEIR_BIN was built
#   WEIR_BENCH_BIN             the weir that runs `weir bench`; by default WEIR_BIN
#   BENCH_PARTS='quiet|Table'  selects the rows of offload, defaults, events and scale by title (also VERSUS_ROWS)
#   BENCH_PERCENT=100          scales the durations and counts, except those of waits, for a quick trial
#   VERSUS_DOCUMENT=FILE       receives the figures, without verdicts, if all rows run at their default size
# run.sh cluster: a whole cluster with hollow nodes, directly and through weir; needs root, haproxy, iproute2 and nftables
#   WEIR_RELEASE=pinned        the apiserver of build.sh in place of the newest
#   CLUSTER_NODES=100          the hollow nodes
#   CLUSTER_SIZES=100,1000     the sizes in nodes; those beyond the real ones are listeners
#   CLUSTER_SIDES=direct,weir,managed,runners   runners has only the phase jobs, which managed lacks
#   CLUSTER_PHASES=restart,idle,rollout,slices,outage   runs these at every size, in place of each size's own
#   CLUSTER_PHASES=jobs        runs only the jobs, which are always on the hollow nodes, and publishes their table
#   CLUSTER_PHASES=agents      runs only the node agents, which have a cluster of their own, and publishes their table
#   CLUSTER_WEIRS=2            the processes of the side weir
#   CLUSTER_HEADLINES=1        runs only the rows that the project's README quotes
#   CLUSTER_UPDATE=1           publishes selected sizes, sides or phases too
#   CLUSTER_SCRAPES=DIR        an absolute path; receives the apiserver's metrics around each phase, and costs.tsv
#   A published run joins the earlier runs of the same binary, which are in a file NAME.runs.json beside the document NAME.md.
#   The phase slices takes VERSUS_PROFILES and WEIR_FLOOR_BIN.
# run.sh offload (the default): the apiserver's CPU time and requests, without and with weir
#   BENCH_MANAGER=FILE         a kube-controller-manager; by default the one that `build.sh kube-controller-manager` has built, if any
# run.sh waits: how long an ordinary client waits, directly and through weir
#   BENCH_TOPOLOGY=processes   4 shard nodes and a proxy (also VERSUS_TOPOLOGY)
# run.sh defaults: CPU time and bytes for the requests of client-go, in the apiserver, the baseline and each topology of weir
#   VERSUS_PODS=5000           pods of about 7 KB
#   VERSUS_SIDES='baseline|one'   selects sides by name; the apiserver is the reference and always runs
#   VERSUS_BEFORE=FILE         an earlier weir, measured as one process and over shards; printed but not published
#   VERSUS_PROFILES=DIR        receives each side's top entries from perf
#   WEIR_FLOOR_BIN=FILE        by default the weir-floor beside WEIR_BIN
# run.sh largest: 150,000 pods over the chart's default shards; needs 20 GiB; takes VERSUS_PROFILES and WEIR_FLOOR_BIN
# run.sh recovery: the CPU time of a failover and of a resumed watch, with 5,000 kubelets and a generated upstream
# run.sh scale: memory and CPU time for up to 16 shards and 1,000,000 pods, with a generated upstream; needs 16 GiB
# run.sh round-trips: a large list over links of 2, 20 and 80 ms; needs root, iproute2 and /dev/net/tun
# run.sh definitions: the apiserver's CPU time and the events' delay for a custom resource with a large CRD
# run.sh events: the CPU time of the apiserver and etcd for lists and watches of one pod's Events, directly and through weir
# run.sh weights: the CPU time of each kind of work that an apiserver's metrics count, for `weir advise`
#   WEIR_RELEASE=newest        the newest apiserver in place of that of build.sh
#   WEIGHTS_FILE=FILE          an absolute path; receives the weights of this release, and keeps those of the others
set -euo pipefail
cd "$(dirname "$0")/.."
if [ "${1:-}" = cluster ]; then
  export WEIR_RELEASE=${WEIR_RELEASE:-newest}
  ./build.sh kube-controller-manager kube-scheduler hollow > /dev/null
  # The benchmark itself has no network.
  ./install-cilium.sh > /dev/null
  PATH=$(../tools/build.sh helm):$PATH
fi
case "${1:-} ${WEIR_RELEASE:-}" in
  "cluster newest" | "weights newest") ./install-newest.sh ;;
esac
exec go run ./bench "${1:-offload}"
