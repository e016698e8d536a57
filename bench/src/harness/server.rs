//! All of weir in this process, assembled as in `weir serve`, against a simulated apiserver, with TLS and
//! HTTP/2 over loopback on both sides. Run clients in another process, or their memory counts as weir's.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::time::Instant;
use weir_core::policy::MirrorPolicy;
use weir_core::{MirrorId, ResourceVersion, WindowBounds};
use weir_daemon::Lifecycle;
use weir_daemon::clients::{ClientPort, ClientTls, ListenerCertificate};
use weir_proxy::auth::Authorizer;
use weir_proxy::drain::Drain;
use weir_proxy::handler::Proxy;
use weir_proxy::mirror::Mirror;
use weir_proxy::mirror::registry::{Backing, MirrorState, Mirrors};
use weir_proxy::passthrough::Passthrough;
use weir_proxy::server::Server;
use weir_sim::Sim;

pub use crate::harness::simulated::{Collection, TOKEN};
use crate::harness::simulated::{SimulatedUpstream, UpstreamAccess, mirror};

/// weir's default.
const SHARDS: usize = 4;
/// Consistency check interval, longer than any measurement. A scripted upstream lists only its initial state,
/// which the check would mistake for a restore.
const CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// Timeout for loading, which normally takes a second or two.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// weir over a collection of config maps.
pub struct ServerFixture {
    /// Upstream.
    pub sim: Sim,
    /// The mirror of the config maps.
    pub mirror: Arc<Mirror>,
    /// Where clients connect.
    pub address: SocketAddr,
    /// The CA that clients trust.
    pub ca_file: PathBuf,
    /// Its tasks.
    pub lifecycle: Lifecycle,
    simulated: SimulatedUpstream,
}

/// weir alone, in front of any upstream.
pub struct WeirServer {
    /// Its mirrors, in the order requested.
    pub mirrors: Vec<Arc<Mirror>>,
    /// Where clients connect.
    pub address: SocketAddr,
    /// The CA that clients trust.
    pub ca_pem: String,
}

impl WeirServer {
    /// Starts it and waits for its mirrors.
    pub async fn launch(
        origin: &UpstreamAccess,
        ids: &[MirrorId],
        shards: usize,
        bounds: WindowBounds,
        lifecycle: &Lifecycle,
    ) -> Result<Self> {
        let upstream = origin.connect(lifecycle).await?;
        let policy = MirrorPolicy { named: ids.iter().map(MirrorId::group_resource).collect() };
        let backing = Backing::Local { shards, bounds, tick: None };
        let mirrors = Arc::new(
            Mirrors::with_backing(upstream.clone(), lifecycle.clone(), policy, backing)
                .with_check_interval(CHECK_INTERVAL),
        );
        tokio::time::timeout(LOAD_TIMEOUT, mirrors.start_configured())
            .await
            .context("load the mirrors")??;
        let loaded = ids.iter().map(|id| ready_mirror(&mirrors, id)).collect::<Result<_>>()?;
        let tls = ClientTls::new(ListenerCertificate::Loopback, None)?;
        let port = ClientPort::bind((Ipv4Addr::LOCALHOST, 0).into(), tls.clone())?;
        let address = port.local_address();
        let passthrough = Passthrough::new(upstream.clone(), lifecycle.clone());
        let proxy = Proxy::new(mirrors, Authorizer::new(upstream), passthrough, Drain::new());
        let server = Server::new(Arc::new(proxy), lifecycle.clone());
        lifecycle.spawn_critical("listener", server.run(port));
        Ok(Self {
            mirrors: loaded,
            address,
            ca_pem: tls.ca_pem().context("the certificate has no generated CA")?.to_owned(),
        })
    }
}

impl ServerFixture {
    /// Fills upstream, starts weir in front of it and waits for the mirror.
    pub async fn start(collection: Collection) -> Result<Self> {
        let lifecycle = Lifecycle::new();
        let simulated = SimulatedUpstream::start(collection).await?;

        let WeirServer { mut mirrors, address, ca_pem } =
            WeirServer::launch(&simulated.origin, &[mirror()], SHARDS, WindowBounds::default(), &lifecycle)
                .await?;
        let mirror = mirrors.pop().context("no mirror")?;
        let ca_file = simulated.files.write("weir-ca.pem", &ca_pem)?;
        let sim = simulated.sim.clone();
        Ok(Self { sim, mirror, address, ca_file, lifecycle, simulated })
    }

    /// Changes one object at upstream.
    pub fn write(&self, number: usize, value: u64) -> Result<ResourceVersion> {
        self.simulated.write(number, value)
    }

    /// Writes to upstream and returns the microseconds until all shards have the change.
    pub async fn ingest(&self, number: usize, value: u64) -> Result<u64> {
        let mut frontier = self.mirror.fanout().frontier();
        let started = Instant::now();
        let rv = self.write(number, value)?;
        let reached = frontier.wait_for(|frontier| *frontier >= rv);
        tokio::time::timeout(LOAD_TIMEOUT, reached).await.context("the write did not reach the mirror")??;
        Ok(started.elapsed().as_micros() as u64)
    }
}

pub(super) fn ready_mirror(mirrors: &Mirrors, id: &MirrorId) -> Result<Arc<Mirror>> {
    let state = mirrors.state(id).context("no mirror")?;
    let MirrorState::Ready(mirror) = state.borrow().clone() else { bail!("the mirror is not ready") };
    Ok(mirror)
}

pub use crate::compat::harness_server::*;
