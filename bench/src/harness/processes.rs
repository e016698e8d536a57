//! Shard nodes and proxies assembled as in `weir shard` and `weir proxy`, with mTLS, HTTP/2 sessions and
//! feeds that read upstream. One process may host several, each with its own connections; process-wide
//! metrics then cover all of them.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use weir_core::policy::MirrorPolicy;
use weir_core::{GroupResource, SlotSet, WindowBounds, rendezvous};
use weir_daemon::Lifecycle;
use weir_daemon::members::{Members, StaticNode};
use weir_daemon::peer::certs::PeerCa;
use weir_daemon::peer::{Dialer, PeerFiles, PeerPort, PeerServer, PeerTls};
use weir_proxy::mirror::Mirror;
use weir_proxy::mirror::registry::{Backing, Mirrors};
use weir_proxy::peers::Peers;
use weir_shard_node::follower::FollowTimeouts;
use weir_shard_node::host::{Host, HostMetrics, HostParts, IDLE_TIMEOUT};
use weir_shard_node::rpc::ShardService;
use weir_shard_node::rpc::feed::FeedService;
use weir_shard_node::rpc::liveness::LivenessService;
use weir_shard_node::rpc::metrics::ShardServiceMetrics;
use weir_shard_node::rpc::mirrors::ServedMirrors;

use crate::harness::server::ready_mirror;
use crate::harness::simulated::{TempDir, UpstreamAccess, mirror};

/// Configuration shared by all processes of a measurement.
#[derive(Clone, Debug)]
pub struct ClusterSetup {
    /// Upstream.
    pub origin: UpstreamAccess,
    /// The certificate directory.
    pub certificates: PathBuf,
}

/// A shard's index and the shard count.
#[derive(Clone, Copy, Debug)]
pub struct ShardPosition {
    /// Zero-based index.
    pub index: usize,
    /// Number of shards.
    pub count: usize,
}

/// A shard node.
pub struct ShardNode {
    /// The listen address.
    pub address: SocketAddr,
    /// Its mirrors.
    pub host: Arc<Host>,
}

/// A proxy without its listener for clients.
pub struct ProxyNode {
    /// Its shard nodes.
    pub peers: Arc<Peers>,
    /// The mirror of the collection.
    pub mirror: Arc<Mirror>,
}

impl ClusterSetup {
    /// Issues certificates from one CA for a proxy and for every shard of each shard count in `counts`.
    pub fn new(origin: UpstreamAccess, files: &TempDir, counts: &[usize]) -> Result<Self> {
        let ca = PeerCa::generate()?;
        let certificates = files.directory().to_owned();
        files.write("peer-ca.crt", ca.pem())?;
        ca.proxy()?.write(&certificates, "proxy")?;
        for count in counts.iter().copied() {
            for index in 0..count {
                ca.shard(index, count)?.write(&certificates, &ShardPosition { index, count }.name())?;
            }
        }
        Ok(Self { origin, certificates })
    }

    /// Encodes the configuration as command-line arguments for a child process.
    pub fn arguments(&self) -> Vec<String> {
        let Self { origin: UpstreamAccess { kubeconfig, url }, certificates } = self;
        vec![kubeconfig.display().to_string(), url.clone(), certificates.display().to_string()]
    }

    /// Parses the output of [`ClusterSetup::arguments`] and returns the remaining arguments.
    pub fn read(arguments: &[String]) -> Result<(Self, &[String])> {
        let [kubeconfig, url, certificates, rest @ ..] = arguments else {
            bail!("KUBECONFIG URL CERTIFICATES are missing")
        };
        let origin = UpstreamAccess { kubeconfig: kubeconfig.into(), url: url.clone() };
        Ok((Self { origin, certificates: certificates.into() }, rest))
    }

    /// The dialer of a proxy.
    pub fn proxy_dialer(&self, lifecycle: &Lifecycle) -> Result<Dialer> {
        Ok(Dialer::new(Some(self.tls("proxy")?), lifecycle.clone()))
    }

    fn tls(&self, name: &str) -> Result<PeerTls> {
        let file = |name: String| self.certificates.join(name);
        let certificate = file(format!("{name}.crt"));
        let key = file(format!("{name}.key"));
        Ok(PeerTls::from_files(PeerFiles { ca: file("peer-ca.crt".to_owned()), certificate, key })?)
    }
}

impl ShardPosition {
    /// Binds a loopback port for a node of this shard.
    pub fn bind(self, setup: &ClusterSetup) -> Result<PeerPort> {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        Ok(PeerPort::bind(any, Some(setup.tls(&self.name())?))?)
    }

    /// Binds a port that ranks below `feed` in rendezvous order, so that the node at `feed` runs the
    /// collection's feed.
    pub fn bind_ranked_after(self, setup: &ClusterSetup, feed: SocketAddr) -> Result<PeerPort> {
        let feed = feed.to_string();
        loop {
            let port = self.bind(setup)?;
            let own = port.local_address().to_string();
            if rendezvous::order([own.as_str(), feed.as_str()], &mirror())[0] == feed {
                return Ok(port);
            }
        }
    }

    fn name(self) -> String {
        let Self { index, count } = self;
        format!("shard-{index}-of-{count}")
    }
}

impl ShardNode {
    /// Starts a node with `nodes` (including itself) as members, and waits until it has loaded the
    /// collection.
    pub async fn launch(
        setup: &ClusterSetup,
        position: ShardPosition,
        port: PeerPort,
        nodes: &[SocketAddr],
        lifecycle: &Lifecycle,
    ) -> Result<Self> {
        let address = port.local_address();
        let metrics = ShardServiceMetrics::default();
        let tls = setup.tls(&position.name())?;
        let host = Host::new(HostParts {
            upstream: setup.origin.connect(lifecycle).await?,
            lifecycle: lifecycle.clone(),
            members: members(nodes)?,
            dialer: Dialer::new(Some(tls), lifecycle.clone()),
            own: address.into(),
            slots: SlotSet::of_shard(position.index, position.count),
            bounds: WindowBounds::default(),
            policy: policy(),
            idle: IDLE_TIMEOUT,
            limits: FollowTimeouts::default(),
            metrics: HostMetrics::default(),
            tick: None,
        });
        let feed = FeedService::new(host.feeds().clone(), lifecycle.clone());
        let service = ShardService::new(ServedMirrors::of(host.clone()), lifecycle.clone(), metrics);
        let server = PeerServer::new(feed, service.clone(), lifecycle.clone())
            .with_snapshots(service)
            .with_liveness(LivenessService(host.feeds().clone()));
        lifecycle.spawn_critical(format!("peers of {address}"), server.run(port));
        host.start().await;
        Ok(Self { address, host })
    }

    /// Number of objects that it currently holds.
    pub fn objects(&self) -> Result<usize> {
        let hosted = self.host.hosted(&mirror()).context("the collection is not mirrored")?;
        Ok(hosted.cell.stats().live_objects)
    }
}

impl ProxyNode {
    /// Starts a proxy for `shards` shards on `nodes`, and waits until its mirror is ready.
    pub async fn launch(
        setup: &ClusterSetup,
        shards: usize,
        nodes: &[SocketAddr],
        lifecycle: &Lifecycle,
    ) -> Result<Self> {
        let peers = Arc::new(Peers::new(setup.proxy_dialer(lifecycle)?, lifecycle.clone(), shards));
        let run = peers.clone().run(members(nodes)?);
        let stop = lifecycle.token().clone();
        lifecycle.spawn_critical("nodes", async move {
            // The lifecycle distinguishes cancellation from an unexpected exit.
            let _ = stop.run_until_cancelled(run).await;
        });
        let upstream = setup.origin.connect(lifecycle).await?;
        let backing = Backing::Nodes(peers.clone());
        let mirrors = Arc::new(Mirrors::with_backing(upstream, lifecycle.clone(), policy(), backing));
        mirrors.start_configured().await?;
        Ok(Self { peers, mirror: ready_mirror(&mirrors, &mirror())? })
    }

    /// Number of heartbeats received from shard nodes.
    pub fn heartbeats(&self) -> u64 {
        self.peers.all().iter().map(|peer| peer.messages_received()).sum()
    }
}

/// A static member list. The shard numbers are placeholders: each node reports its own.
fn members(nodes: &[SocketAddr]) -> Result<Members> {
    let node = |address: &SocketAddr| StaticNode { index: 0, count: 1, address: (*address).into() };
    Ok(Members::fixed(nodes.iter().map(node).collect())?)
}

fn policy() -> MirrorPolicy {
    MirrorPolicy { named: [GroupResource::parse("configmaps")].into() }
}

pub use crate::compat::harness_processes::*;
