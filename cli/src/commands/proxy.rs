//! `weir proxy`: the client-facing process. Lists and watches are merged from the shard nodes, or from a local
//! replica of them, and everything else is passed through.

use std::sync::Arc;

use clap::Args;
use weir_peer::{Caller, Dialer};
use weir_proxy::{Backing, LocalReplicaOptions, PeerMetrics, Peers};

use crate::args::common::{NodesArguments, PeerArguments, UpstreamArguments};
use crate::args::listen::ListenArguments;
use crate::args::route::RoutingArguments;
use crate::args::{heading, parse};
use crate::error::CliError;
use crate::process::{Process, memory, print_ready};
use crate::{assemble, client_kubeconfig};

/// The memory for local replicas in a process without a memory limit.
const DEFAULT_REPLICA_BYTES: u64 = 1 << 30;

const EXAMPLES: &str = "\
Examples:
  # Serve clients from two shard nodes on this machine, with their files from weir certs.
  weir proxy --node 0/2=127.0.0.1:7000 --node 1/2=127.0.0.1:7001 --write-kubeconfig ~/.kube/weir.kubeconfig \\
    --peer-ca certs/ca.crt --peer-cert certs/proxy.crt --peer-key certs/proxy.key

  # Run in a pod, and find the shard nodes through a headless Service.
  weir proxy --in-cluster --nodes-dns weir-shards.weir.svc:7443 --shards 2 \\
    --peer-ca ca.crt --peer-cert proxy.crt --peer-key proxy.key \\
    --listen 0.0.0.0:6443 --tls-cert-file tls.crt --tls-private-key-file tls.key";

/// Arguments of `weir proxy`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ProxyArguments {
    #[command(flatten)]
    nodes: NodesArguments,
    #[command(flatten)]
    peers: PeerArguments,
    #[command(flatten)]
    upstream: UpstreamArguments,
    #[command(flatten)]
    listen: ListenArguments,
    #[command(flatten)]
    routing: RoutingArguments,
    /// Memory for local replicas of the mirrors that this proxy serves most, such as 4Gi. Reads of other mirrors
    /// go to the shard nodes, and with 0 all do. Defaults to half of the memory limit, or 1Gi without one.
    #[arg(long, value_name = "BYTES", value_parser = parse::bytes, help_heading = heading::MIRRORS)]
    local_replica_memory: Option<u64>,
}

/// Serves until shutdown.
pub(crate) async fn proxy(arguments: ProxyArguments) -> Result<(), CliError> {
    let ProxyArguments { nodes, peers, upstream, listen, routing, local_replica_memory } = arguments;
    let budget = replica_budget(local_replica_memory, memory::effective_limit(listen.common.memory_limit))?;
    peers.require_protection(&nodes)?;
    client_kubeconfig::prepare(&listen);
    let process = Process::init("proxy", &listen.common)?;
    client_kubeconfig::protect(&listen, peers.paths())?;
    let tls = assemble::peer_tls(&process, peers, Caller::Proxy)?;
    if let (Some(monitor), Some(name)) = (&process.monitor, &nodes.nodes_dns) {
        monitor.attach_siblings(name.clone());
    }
    let members = nodes.members(&process.lifecycle)?;
    let upstream = upstream.load(&process.lifecycle).await?;
    assemble::start_routing(&process, routing, &listen, &upstream).await?;
    let dialer = Dialer::new(tls, process.lifecycle.clone());
    let replicas = Some(LocalReplicaOptions::new(budget, members.clone(), dialer.clone()));
    let peers = Arc::new(Peers::new(dialer, process.lifecycle.clone(), members.shards()));
    peers.report(&process.readiness);
    let metrics = Box::new(PeerMetrics(peers.clone()));
    process.metrics.with_registry(|registry| registry.register_collector(metrics));
    let (run, stop) = (peers.clone().run(members), process.lifecycle.token().clone());
    process.lifecycle.spawn_critical("nodes", async move {
        // The lifecycle distinguishes cancellation from an unexpected exit.
        let _ = stop.run_until_cancelled(run).await;
    });
    let backing = Backing::Nodes(peers);
    if let Some(address) =
        process.start(assemble::serve_clients(&process, &listen, upstream, backing, replicas)).await?
    {
        print_ready(address);
    }
    process.run().await
}

/// The bytes for local replicas, given the flag and the process's memory limit.
fn replica_budget(flag: Option<u64>, limit: Option<u64>) -> Result<usize, CliError> {
    let budget = flag.unwrap_or(limit.map_or(DEFAULT_REPLICA_BYTES, |limit| limit / 2));
    if let Some(limit) = limit.filter(|limit| budget > *limit) {
        return Err(CliError::Usage(format!(
            "--local-replica-memory: {budget} bytes exceed the memory limit of {limit}; lower it, or raise --memory-limit"
        )));
    }
    Ok(usize::try_from(budget).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_replicas_get_half_of_the_memory_limit_by_default_and_never_more_than_all() {
        let budget = |flag, limit| replica_budget(flag, limit).ok();
        assert_eq!(budget(None, None), Some(1 << 30));
        assert_eq!(budget(None, Some(800)), Some(400));
        assert_eq!(budget(Some(0), Some(800)), Some(0));
        assert_eq!(budget(Some(800), Some(800)), Some(800));
        assert_eq!(budget(Some(801), Some(800)), None);
    }
}
