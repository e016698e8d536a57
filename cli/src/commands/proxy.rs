//! `weir proxy`: the client-facing process. It stores no collections: lists and watches are merged from the
//! shard nodes, and everything else is passed through.

use std::sync::Arc;

use clap::Args;
use weir_daemon::peer::{Caller, Dialer};
use weir_proxy::metrics::PeerMetrics;
use weir_proxy::mirror::registry::Backing;
use weir_proxy::peers::Peers;

use crate::args::common::{NodesArguments, PeerArguments, UpstreamArguments};
use crate::args::listen::ListenArguments;
use crate::assemble;
use crate::client_kubeconfig;
use crate::error::CliError;
use crate::process::{Process, print_ready};

const EXAMPLES: &str = "\
Examples:
  # Serve clients from two shard nodes on this machine.
  weir proxy --node 0/2=127.0.0.1:7000 --node 1/2=127.0.0.1:7001 --write-kubeconfig weir.kubeconfig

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
}

/// Serves until shutdown.
pub(crate) async fn proxy(arguments: ProxyArguments) -> Result<(), CliError> {
    let ProxyArguments { nodes, peers, upstream, listen } = arguments;
    let process = Process::init("proxy", &listen.common)?;
    client_kubeconfig::protect(&listen, peers.paths())?;
    let tls = assemble::peer_tls(&process, peers, Caller::Proxy)?;
    let members = nodes.members(&process.lifecycle)?;
    let upstream = upstream.load(&process.lifecycle).await?;
    let dialer = Dialer::new(tls, process.lifecycle.clone());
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
        process.start(assemble::serve_clients(&process, &listen, upstream, backing)).await?
    {
        print_ready(address);
    }
    process.run().await
}
