//! The shard nodes of a test world. Each has its own [`Lifecycle`], and shares only connections with the proxy and the
//! other nodes. Killing a node drops all its tasks and connections, as for a process. Hanging a node suspends its
//! tasks, so that only the network accepts connections and bytes.
//!
//! On Linux each fleet on sockets has its own loopback address, so no other test can take the port of a stopped node.
//!
//! The proxy has no local replicas unless the test asks for them. With `WEIR_LOCAL_REPLICAS=all`, every test that
//! does not say otherwise starts with a replica of each configured mirror.

mod certificates;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::task::AbortHandle;
use tokio::time::{interval, sleep};
use weir_core::interest::Interest;
use weir_core::policy::MirrorPolicy;
use weir_core::{SlotSet, WindowBounds};
use weir_daemon::{Lifecycle, StopCause, is_simulated};
use weir_peer::members::{Members, NodeAddress, Resolve};
use weir_peer::{Dialer, PeerPort, PeerServer};
use weir_proxy::{Backing, LocalReplicaOptions, Mirrors, Peers};
use weir_shard_node::{
    FeedService, FollowTimeouts, Host, HostMetrics, HostParts, LivenessService, ServedMirrors, ShardService,
    ShardServiceMetrics, TickNamespace,
};
use weir_upstream::{Origin, Upstream, UpstreamOptions};

use self::certificates::Certificates;
use crate::client::TIMEOUT;
use crate::network::{patience, timeout};
use crate::relay::Relays;
use crate::world::{Settings, WEIR};

/// Caps the number of shards, because each node loads every mirror.
const MAX_SHARDS: usize = 2;
/// Nodes per shard.
const REPLICAS: usize = 2;

/// Per-test options of the fleet.
#[derive(Default)]
pub(crate) struct FleetOptions {
    /// The nodes that each node discovers; all by default.
    pub(crate) views: Option<fn(usize) -> Vec<usize>>,
    /// A node that does not discover itself and reaches the others only through relays, which a test can cut.
    pub(crate) relayed: Option<usize>,
    pub(crate) limits: FollowTimeouts,
    /// Whether each node authenticates with its own token; see [`token_of`].
    pub(crate) has_own_tokens: bool,
    /// The proxy's memory for local replicas, if the test depends on it.
    pub(crate) replica_bytes: Option<usize>,
    /// Enables mutual TLS.
    pub(crate) has_peer_tls: bool,
    /// Whether local replicas present a shard's certificate, with which nodes deny them a subscription to all slots.
    pub(crate) denies_replicas: bool,
}

/// The nodes of a world and the proxy's sessions with them.
pub(crate) struct Fleet {
    pub(crate) peers: Arc<Peers>,
    pub(crate) relays: Relays,
    config: FleetConfig,
    nodes: Vec<Node>,
}

/// The configuration that all nodes share.
struct FleetConfig {
    shards: usize,
    addresses: Vec<SocketAddr>,
    bounds: WindowBounds,
    policy: MirrorPolicy,
    idle: Duration,
    upstream: UpstreamOptions,
    has_own_tokens: bool,
    denies_replicas: bool,
    limits: FollowTimeouts,
    tick: Option<TickNamespace>,
    replica_bytes: Option<usize>,
    certificates: Certificates,
    /// The peer addresses that each node discovers.
    views: Vec<Vec<SocketAddr>>,
}

/// One replica of one shard.
struct Node {
    shard: usize,
    address: SocketAddr,
    running: Mutex<Option<RunningNode>>,
}

/// A running node.
struct RunningNode {
    lifecycle: Lifecycle,
    host: Weak<Host>,
    /// The task that loads the configured mirrors.
    loading: AbortHandle,
}

/// Resolves to fixed addresses. As with DNS, they do not identify shards and may be incomplete.
struct StaticResolver(Vec<SocketAddr>);

/// Keeps a node hung until dropped.
pub(crate) struct HangGuard(Lifecycle);

impl FleetOptions {
    fn views(&self, addresses: &[SocketAddr], relays: &Relays) -> Vec<Vec<SocketAddr>> {
        let view = |index: usize| {
            let mut visible = self.views.map_or((0..addresses.len()).collect(), |views| views(index));
            let is_relayed = self.relayed == Some(index);
            visible.retain(|other| !is_relayed || *other != index);
            let address = |other: usize| {
                if is_relayed { relays.to(addresses[other]) } else { addresses[other] }
            };
            visible.into_iter().map(address).collect()
        };
        (0..addresses.len()).map(view).collect()
    }
}

impl Fleet {
    /// Starts the nodes and the proxy's sessions, and waits until the configured mirrors are loaded.
    pub(crate) async fn start(
        settings: &Settings,
        upstream: &UpstreamOptions,
        lifecycle: &Lifecycle,
    ) -> (Self, Backing) {
        let shards = settings.shards.min(MAX_SHARDS);
        let random = Ipv4Addr::from_bits(rand::random_range(0x7f01_0001..0x7fff_fffe));
        let own = IpAddr::V4(if cfg!(target_os = "linux") && !is_simulated() {
            random
        } else {
            Ipv4Addr::LOCALHOST
        });
        let certificates = Certificates::new(shards, settings.fleet.has_peer_tls);
        let bind_node = |index: usize| {
            PeerPort::bind(SocketAddr::new(own, 0), certificates.of_shard(index % shards)).unwrap()
        };
        let bound: Vec<_> = (0..shards * REPLICAS).map(bind_node).collect();
        let addresses: Vec<_> = bound.iter().map(PeerPort::local_address).collect();
        let relays = Relays::new(lifecycle.clone());
        let config = FleetConfig {
            shards,
            bounds: settings.bounds,
            policy: settings.policy(),
            idle: settings.idle,
            upstream: upstream.clone(),
            has_own_tokens: settings.fleet.has_own_tokens,
            denies_replicas: settings.fleet.denies_replicas,
            limits: settings.fleet.limits,
            tick: settings.tick(),
            replica_bytes: settings.fleet.replica_bytes,
            certificates,
            views: settings.fleet.views(&addresses, &relays),
            addresses,
        };
        let started = join_all(bound.into_iter().enumerate().map(|(index, port)| config.run(index, port)));
        let nodes = started.await.into_iter().zip(0..).map(|(running, index)| Node {
            shard: config.shard_of(index),
            address: config.addresses[index],
            running: Mutex::new(Some(running)),
        });
        let nodes = nodes.collect();
        let dialer = Dialer::new(config.certificates.of_proxy(), lifecycle.clone());
        let peers = Arc::new(Peers::new(dialer, lifecycle.clone(), shards));
        let (run, stop) =
            (peers.clone().run(config.members(&config.addresses, lifecycle)), lifecycle.token().clone());
        lifecycle.spawn_critical("nodes", async move {
            // The lifecycle reports an exit that it did not request.
            let _ = stop.run_until_cancelled(run).await;
        });
        let fleet = Self { peers: peers.clone(), relays, config, nodes };
        fleet.ready().await;
        (fleet, Backing::Nodes(peers))
    }

    fn replicates_all(&self) -> bool {
        self.config.replica_bytes.is_none() && are_all_replicated()
    }

    /// The options of the proxy's local replicas, if it has any.
    pub(crate) fn local_replicas(&self, lifecycle: &Lifecycle) -> Option<LocalReplicaOptions> {
        let config = &self.config;
        let budget = if self.replicates_all() { usize::MAX } else { config.replica_bytes? };
        let tls = if config.denies_replicas {
            config.certificates.of_shard(0)
        } else {
            config.certificates.of_proxy()
        };
        let dialer = Dialer::new(tls, lifecycle.clone());
        let mut options =
            LocalReplicaOptions::new(budget, config.members(&config.addresses, lifecycle), dialer);
        options.bounds = config.bounds;
        Some(options)
    }

    /// Starts the proxy's configured mirrors and its local replicas, and waits until the mirrors are ready.
    pub(crate) async fn start_mirrors(&self, mirrors: Mirrors, lifecycle: &Lifecycle) -> Arc<Mirrors> {
        let mirrors = Arc::new(mirrors);
        lifecycle.spawn_until_shutdown("local replicas", mirrors.clone().run_local_replicas());
        mirrors.start_configured().await.unwrap();
        if self.replicates_all() {
            replicate_all(&mirrors).await;
        }
        mirrors
    }

    /// The number of nodes.
    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// The nodes of a shard.
    pub(crate) fn of_shard(&self, shard: usize) -> Vec<usize> {
        (0..self.len()).filter(|index| self.nodes[*index].shard == shard).collect()
    }

    /// The address of a node.
    pub(crate) fn address(&self, index: usize) -> NodeAddress {
        self.nodes[index].address.into()
    }

    /// The mirrors of a running node.
    pub(crate) fn host(&self, index: usize) -> Arc<Host> {
        self.nodes[index].running.lock().unwrap().as_ref().unwrap().host.upgrade().unwrap()
    }

    /// Kills a node without a graceful shutdown.
    pub(crate) async fn kill(&self, index: usize) {
        let running = self.nodes[index].running.lock().unwrap().take().expect("the node is running");
        running.check();
        running.crash();
        while !running.lifecycle.stopped(Duration::ZERO).await.left.is_empty() {}
    }

    /// Stops a node gracefully, as on SIGTERM.
    pub(crate) async fn stop(&self, index: usize) {
        let running = self.nodes[index].running.lock().unwrap().take().expect("the node is running");
        running.check();
        running.lifecycle.stop(StopCause::Requested);
        let stopped = running.lifecycle.stopped(patience(TIMEOUT)).await;
        assert!(stopped.left.is_empty(), "tasks left after shutdown: {:?}", stopped.left);
    }

    /// Restarts a stopped node, empty, at the same address.
    pub(crate) async fn revive(&self, index: usize) {
        let node = &self.nodes[index];
        let port = PeerPort::bind(node.address, self.config.certificates.of_shard(node.shard)).unwrap();
        let running = self.config.run(index, port).await;
        let before = node.running.lock().unwrap().replace(running);
        assert!(before.is_none(), "the node was already running");
    }

    /// Whether a running node is not ready yet.
    pub(crate) fn is_loading(&self) -> bool {
        self.nodes.iter().any(|node| {
            node.running.lock().unwrap().as_ref().is_some_and(|running| !running.loading.is_finished())
        })
    }

    /// Waits until all running nodes have loaded their configured mirrors.
    pub(crate) async fn ready(&self) {
        let loaded = async {
            while self.is_loading() {
                sleep(Duration::from_millis(2)).await;
            }
        };
        timeout(TIMEOUT, loaded).await.expect("the nodes are ready in time");
    }

    /// The number of connections that the proxy opens lazily and keeps: three per node, each with a task.
    pub(crate) fn kept_connections(&self) -> usize {
        3 * self.nodes.len()
    }

    /// Asserts that no task of a running node has panicked or exited unexpectedly.
    pub(crate) fn check(&self) {
        for node in &self.nodes {
            if let Some(running) = &*node.running.lock().unwrap() {
                running.check();
            }
        }
    }

    /// Suspends the node's tasks.
    pub(crate) fn hang(&self, index: usize) -> HangGuard {
        let running = self.nodes[index].running.lock().unwrap();
        let lifecycle = running.as_ref().expect("the node is running").lifecycle.clone();
        lifecycle.set_suspended(true);
        HangGuard(lifecycle)
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        for node in &self.nodes {
            if let Some(running) = node.running.lock().unwrap().take() {
                running.lifecycle.stop(StopCause::Requested);
            }
        }
    }
}

impl Drop for HangGuard {
    fn drop(&mut self) {
        self.0.set_suspended(false);
    }
}

impl FleetConfig {
    fn shard_of(&self, index: usize) -> usize {
        index % self.shards
    }

    fn upstream_of(&self, index: usize) -> UpstreamOptions {
        let mut options = self.upstream.clone();
        if self.has_own_tokens
            && let Origin::Kubeconfig { path: Some(path), .. } = &mut options.origin
        {
            let kubeconfig = std::fs::read_to_string(&path).unwrap().replace(WEIR, &token_of(index));
            path.set_extension(index.to_string());
            std::fs::write(path, kubeconfig).unwrap();
        }
        options
    }

    fn members(&self, visible: &[SocketAddr], lifecycle: &Lifecycle) -> Members {
        let name = "nodes.weir.test:1".parse().unwrap();
        Members::dns(name, self.shards, StaticResolver(visible.to_vec()), lifecycle)
    }

    /// Runs a node on a bound port.
    async fn run(&self, index: usize, port: PeerPort) -> RunningNode {
        let lifecycle = Lifecycle::new();
        let host = Box::pin(self.start_host(index, port, lifecycle.clone())).await;
        let weak = Arc::downgrade(&host);
        let loading = lifecycle.spawn_until_shutdown("loading", async move { host.start().await });
        RunningNode { lifecycle, host: weak, loading }
    }

    async fn start_host(&self, index: usize, port: PeerPort, lifecycle: Lifecycle) -> Arc<Host> {
        let parts = HostParts {
            upstream: Upstream::load(self.upstream_of(index), &lifecycle).await.unwrap(),
            lifecycle: lifecycle.clone(),
            members: self.members(&self.views[index], &lifecycle),
            dialer: Dialer::new(self.certificates.of_shard(self.shard_of(index)), lifecycle.clone()),
            own: port.local_address().into(),
            slots: SlotSet::of_shard(self.shard_of(index), self.shards),
            bounds: self.bounds,
            policy: self.policy.clone(),
            idle: self.idle,
            limits: self.limits,
            metrics: HostMetrics::default(),
            tick: self.tick.clone(),
        };
        let host = Host::new(parts);
        let feed = FeedService::new(host.feeds().clone(), lifecycle.clone());
        let service = ShardService::new(
            ServedMirrors::of(host.clone()),
            lifecycle.clone(),
            ShardServiceMetrics::default(),
        );
        let server = PeerServer::new(feed, service, LivenessService(host.feeds().clone()), lifecycle.clone());
        lifecycle.spawn_critical("peers", server.run(port));
        host
    }
}

impl Resolve for StaticResolver {
    async fn resolve(&self, _: &NodeAddress) -> std::io::Result<Vec<SocketAddr>> {
        Ok(self.0.clone())
    }
}

impl RunningNode {
    /// Begins a shutdown that no task can see.
    fn crash(&self) {
        self.lifecycle.set_suspended(true);
        self.lifecycle.stop(StopCause::Requested);
    }

    fn check(&self) {
        let is_stopping = self.lifecycle.is_stopping();
        assert!(!is_stopping || std::thread::panicking(), "a task of a node panicked or ended");
    }
}

#[expect(clippy::disallowed_methods, reason = "a test switch, not a setting of weir")]
fn are_all_replicated() -> bool {
    std::env::var("WEIR_LOCAL_REPLICAS").is_ok_and(|mode| mode == "all")
}

/// Reads the ready mirrors until each one that has objects has served some from a local replica.
async fn replicate_all(mirrors: &Mirrors) {
    let everything = Arc::new(Interest::everything());
    let mut polls = interval(Duration::from_millis(100));
    loop {
        for mirror in mirrors.ready() {
            let Some(at) = mirror.newest() else { continue };
            let Ok(mut snapshot) = mirror.shards().snapshot(&everything, at, None).await else { continue };
            // The next round repeats a read that failed.
            let _ = snapshot.next(usize::MAX).await;
        }
        if mirrors
            .replica_status()
            .iter()
            .all(|mirror| mirror.read_locally > 0 || mirror.read_from_nodes == 0)
        {
            return;
        }
        polls.tick().await;
    }
}

/// The token of a node, if nodes have their own.
pub(crate) fn token_of(index: usize) -> String {
    format!("node-token-{index}")
}
