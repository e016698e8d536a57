//! `weir shard`: a node that holds a replica of one shard of every mirror, and reads upstream for the mirrors
//! whose feed it runs.

use std::net::SocketAddr;
use std::sync::Arc;

use clap::Args;
use weir_core::{SlotSet, WindowBounds};
use weir_daemon::Lifecycle;
use weir_peer::members::NodeAddress;
use weir_peer::{Caller, Dialer, PeerPort, PeerServer};
use weir_shard_node::{
    FeedService, FollowTimeouts, Host, HostMetrics, HostParts, LivenessService, ServedMirrors, ShardService,
    ShardServiceMetrics,
};
use weir_upstream::Upstream;

use crate::args::common::{CommonArguments, FeedArguments, NodesArguments, PeerArguments, UpstreamArguments};
use crate::args::{heading, parse};
use crate::assemble;
use crate::error::CliError;
use crate::monitor::MirrorOwner;
use crate::names::{Mirrored, Preloaded, Resolver};
use crate::output::announce;
use crate::process::{Process, memory};

const EXAMPLES: &str = "\
Examples:
  # Hold the first of two shards on this machine.
  weir certs --out certs --shards 2
  weir shard --shard 0/2 --listen 127.0.0.1:7000 --node 0/2=127.0.0.1:7000 --node 1/2=127.0.0.1:7001 \\
    --peer-ca certs/ca.crt --peer-cert certs/shard-0.crt --peer-key certs/shard-0.key

  # Run in a pod, and find the other nodes through a headless Service.
  weir shard --in-cluster --shard 0/2 --listen 0.0.0.0:7443 --advertise 10.0.0.7:7443 \\
    --nodes-dns weir-shards.weir.svc:7443 --shards 2 \\
    --peer-ca ca.crt --peer-cert shard-0.crt --peer-key shard-0.key";

/// Arguments of `weir shard`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ShardArguments {
    /// Shard that this node holds: 0/4 is the first of four.
    #[arg(long, value_name = "I/N", value_parser = parse_shard)]
    shard: ShardPosition,
    /// Address for proxies and other nodes.
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse::listen_address)]
    listen: SocketAddr,
    /// This node's address exactly as the others find it in --node or --nodes-dns. Defaults to the --listen
    /// address.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse::advertised_address, help_heading = heading::NODES)]
    advertise: Option<NodeAddress>,
    #[command(flatten)]
    nodes: NodesArguments,
    #[command(flatten)]
    peers: PeerArguments,
    #[command(flatten)]
    upstream: UpstreamArguments,
    #[command(flatten)]
    feeds: FeedArguments,
    #[command(flatten)]
    common: CommonArguments,
}

/// Shard `index` of `count`.
#[derive(Clone, Copy, Debug)]
struct ShardPosition {
    index: usize,
    count: usize,
}

/// Serves until shutdown.
pub(crate) async fn shard(arguments: ShardArguments) -> Result<(), CliError> {
    let ShardArguments { shard: ShardPosition { index, count }, listen, advertise, nodes, peers, .. } =
        arguments;
    let ShardArguments { upstream, feeds, common, .. } = arguments;
    peers.require_protection(&nodes)?;
    let process = Process::init("shard", &common)?;
    let lifecycle = process.lifecycle.clone();
    let tls = assemble::peer_tls(&process, peers, Caller::Shard { index, count })?;
    let members = nodes.members(&lifecycle)?;
    check_shard_count(index, count, members.shards())?;
    let port = PeerPort::bind(listen, tls.clone()).map_err(|error| CliError::usage("--listen", error))?;
    let address = port.local_address();
    let upstream = upstream.load(&lifecycle).await?;
    process.certificates.add_upstream(&upstream);
    let names = process.start(Box::pin(resolve_names(&upstream, &common))).await?;
    let Some((mirrored, preloaded)) = names else { return process.run().await };
    crate::version_check::spawn(&upstream, &lifecycle);
    let host_metrics = HostMetrics::default();
    let rpc_metrics = ShardServiceMetrics::default();
    process.metrics.with_registry(|registry| {
        host_metrics.register(registry);
        rpc_metrics.register(registry);
        upstream.register(registry);
    });
    upstream.follow_readiness();
    let parts = HostParts {
        upstream: upstream.clone(),
        lifecycle: lifecycle.clone(),
        members,
        dialer: Dialer::new(tls, lifecycle.clone()),
        own: advertise.unwrap_or_else(|| nodes.own_address(address)),
        slots: SlotSet::of_shard(index, count),
        bounds: WindowBounds::per_shard(count),
        policy: preloaded.policy_with(&mirrored),
        idle: common.idle,
        limits: FollowTimeouts::default(),
        metrics: host_metrics,
        tick: feeds.tick,
    };
    let host = Host::new(parts);
    if let Some(monitor) = &process.monitor {
        monitor.attach_mirrors(MirrorOwner::Node { host: host.clone(), index, count }, upstream);
    }
    let limit = common.memory_limit;
    memory::enforce_limit(&process, host.clone(), host.started(), limit, host.memory_pressure());
    spawn_peer_server(&host, port, rpc_metrics, &lifecycle);
    let reported = host.clone();
    let start = async {
        let load = Box::pin(host.start());
        process.load_mirrors(&preloaded.policy_with(&mirrored), move || reported.status(), load).await;
        Ok(())
    };
    if process.start(start).await?.is_some() {
        process.readiness.started();
        announce(&format!("ready: {address}"));
    }
    process.run().await
}

fn check_shard_count(index: usize, count: usize, shards: usize) -> Result<(), CliError> {
    if shards == count {
        return Ok(());
    }
    Err(CliError::Usage(format!("--shard: {index}/{count}, but the nodes hold {shards} shards")))
}

/// Resolves `--mirror` and `--preload`.
async fn resolve_names(
    upstream: &Upstream,
    common: &CommonArguments,
) -> Result<(Mirrored, Preloaded), CliError> {
    let mut resolver = Resolver::new(upstream);
    let mirrored = resolver.mirrored(&common.mirror).await?;
    let preloaded = resolver.preloaded(&common.preload).await?;
    mirrored.warn_of_unconfirmed();
    preloaded.names.warn_of_unconfirmed();
    Ok((mirrored, preloaded))
}

fn spawn_peer_server(host: &Arc<Host>, port: PeerPort, metrics: ShardServiceMetrics, lifecycle: &Lifecycle) {
    let feed = FeedService::new(host.feeds().clone(), lifecycle.clone());
    let service = ShardService::new(ServedMirrors::of(host.clone()), lifecycle.clone(), metrics);
    let server = PeerServer::new(feed, service, LivenessService(host.feeds().clone()), lifecycle.clone());
    lifecycle.spawn_critical("peers", server.run(port));
}

fn parse_shard(text: &str) -> Result<ShardPosition, String> {
    let parsed =
        text.split_once('/').and_then(|(index, count)| Some((index.parse().ok()?, count.parse().ok()?)));
    match parsed {
        Some((index, count)) if index < count && count <= 256 => Ok(ShardPosition { index, count }),
        _ => Err("expected I/N, with I less than N and N at most 256".to_owned()),
    }
}
