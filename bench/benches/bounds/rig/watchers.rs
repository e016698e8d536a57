//! The rig's watchers. They never reconnect, so a watch that weir ends fails the measurement.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use anyhow::{Result, bail};
use bytes::Buf as _;
use http_body::Body;
use http_body_util::BodyExt as _;
use weir_bench::harness::client::{Dialer, Protocol};
use weir_bench::harness::mirror::watch_of;
use weir_bench::harness::scripted::{Expected, LISTED_AT, Scripted};
use weir_bench::harness::server::Weir;
use weir_core::interest::Interest;
use weir_daemon::Lifecycle;

use super::server::Server;
use super::{Rig, Way};

/// Delivery count and first error, over all watchers.
#[derive(Default)]
pub(super) struct Heard {
    deliveries: AtomicU64,
    first_fault: OnceLock<anyhow::Error>,
}

// === impl Rig ===

impl Rig {
    /// Starts weir and opens all watches.
    pub(super) async fn start(&self, upstream: &Scripted, lifecycle: &Lifecycle) -> Result<Server> {
        match self.load.way {
            Way::Sockets { sharing } => self.over_sockets(upstream, sharing, lifecycle).await,
            Way::Cursors => self.as_cursors(upstream, lifecycle).await,
        }
    }

    async fn over_sockets(&self, upstream: &Scripted, sharing: u64, lifecycle: &Lifecycle) -> Result<Server> {
        let ca_file = upstream.files.directory().join("weir-ca.pem");
        let (server, address) = Server::apart(&self.load, &upstream.origin, &ca_file).await?;
        let dialer = Dialer::new(address, &ca_file, lifecycle.clone())?;
        for first in (0..self.load.watchers).step_by(sharing as usize) {
            let mut client = dialer.connect(Protocol::Http2).await?;
            let watchers = first..(first + sharing).min(self.load.watchers);
            let watches =
                watchers.flat_map(|watcher| self.scripts.iter().map(move |script| script.watch(watcher)));
            for (path, expected) in watches {
                self.follow(client.get(&path).await?.into_body(), expected, lifecycle);
            }
        }
        Ok(server)
    }

    async fn as_cursors(&self, upstream: &Scripted, lifecycle: &Lifecycle) -> Result<Server> {
        let ids: Vec<_> = self.load.resources.iter().map(|resource| resource.mirror()).collect();
        let stores = (self.load.shards as usize, self.load.kept.bounds());
        let weir = Weir::start(&upstream.origin, &ids, stores, lifecycle).await?;
        let everything = Arc::new(Interest::everything());
        for (mirror, script) in weir.mirrors.iter().zip(&self.scripts) {
            for watcher in 0..self.load.watchers {
                let body = watch_of(mirror.fanout(), mirror.spec(), (&everything, LISTED_AT), None);
                self.follow(body, script.watch(watcher).1, lifecycle);
            }
        }
        Ok(Server::Here(weir))
    }

    /// Starts the task of one watcher, which ends with its stream.
    fn follow(
        &self,
        body: impl Body<Data: Send, Error: Send> + Send + Unpin + 'static,
        expected: Expected,
        lifecycle: &Lifecycle,
    ) {
        let heard = self.heard.clone();
        lifecycle.spawn("watcher", async move {
            if let Err(fault) = heard.read(body, expected).await {
                heard.first_fault.get_or_init(|| fault);
            }
        });
    }
}

// === impl Heard ===

impl Heard {
    /// Number of events received so far. Fails if any watcher has failed.
    pub(super) fn deliveries(&self) -> Result<u64> {
        match self.first_fault.get() {
            Some(fault) => bail!("a watcher failed: {fault}"),
            None => Ok(self.deliveries.load(Ordering::Relaxed)),
        }
    }

    async fn read(&self, mut body: impl Body + Unpin, mut expected: Expected) -> Result<()> {
        while let Some(Ok(frame)) = body.frame().await {
            let Ok(mut piece) = frame.into_data() else { continue };
            let mut events = 0;
            while piece.has_remaining() {
                events += expected.take(piece.chunk())?;
                piece.advance(piece.chunk().len());
            }
            self.deliveries.fetch_add(events, Ordering::Relaxed);
        }
        bail!("its watch ended")
    }
}
