//! The rig's watchers. They never reconnect, so a watch that weir ends fails the measurement.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use anyhow::{Result, bail};
use bytes::Buf as _;
use http_body::Body;
use http_body_util::BodyExt as _;
use weir_bench::harness::client::{Dialer, Protocol};
use weir_bench::harness::mirror::watch_body;
use weir_bench::harness::scripted::{LISTED_AT, ScriptedUpstream, StreamVerifier};
use weir_bench::harness::server::WeirServer;
use weir_core::interest::Interest;
use weir_daemon::Lifecycle;

use super::server::Server;
use super::{Rig, Transport};

/// Delivery count and first error, over all watchers.
#[derive(Default)]
pub(super) struct DeliveryCounter {
    deliveries: AtomicU64,
    first_error: OnceLock<anyhow::Error>,
}

impl Rig {
    /// Starts weir and opens all watches.
    pub(super) async fn start(&self, upstream: &ScriptedUpstream, lifecycle: &Lifecycle) -> Result<Server> {
        match self.load.transport {
            Transport::Sockets { per_connection } => {
                self.over_sockets(upstream, per_connection, lifecycle).await
            }
            Transport::Cursors => self.as_cursors(upstream, lifecycle).await,
        }
    }

    async fn over_sockets(
        &self,
        upstream: &ScriptedUpstream,
        per_connection: u64,
        lifecycle: &Lifecycle,
    ) -> Result<Server> {
        let ca_file = upstream.files.directory().join("weir-ca.pem");
        let (server, address) = Server::spawn(&self.load, &upstream.origin, &ca_file).await?;
        let dialer = Dialer::new(address, &ca_file, lifecycle.clone())?;
        for first in (0..self.load.watchers).step_by(per_connection as usize) {
            let mut client = dialer.connect(Protocol::Http2).await?;
            let watchers = first..(first + per_connection).min(self.load.watchers);
            let watches =
                watchers.flat_map(|watcher| self.scripts.iter().map(move |script| script.watch(watcher)));
            for (path, verifier) in watches {
                self.follow(client.get(&path).await?.into_body(), verifier, lifecycle);
            }
        }
        Ok(server)
    }

    async fn as_cursors(&self, upstream: &ScriptedUpstream, lifecycle: &Lifecycle) -> Result<Server> {
        let ids: Vec<_> = self.load.resources.iter().map(|resource| resource.mirror()).collect();

        let weir = WeirServer::launch(
            &upstream.origin,
            &ids,
            self.load.shards as usize,
            self.load.retention.bounds(),
            lifecycle,
        )
        .await?;
        let everything = Arc::new(Interest::everything());
        for (mirror, script) in weir.mirrors.iter().zip(&self.scripts) {
            for watcher in 0..self.load.watchers {
                let body = watch_body(mirror.fanout(), mirror.spec(), &everything, LISTED_AT, None);
                let (_, verifier) = script.watch(watcher);
                self.follow(body, verifier, lifecycle);
            }
        }
        Ok(Server::InProcess(weir))
    }

    /// Starts the task of one watcher, which ends with its stream.
    fn follow(
        &self,
        body: impl Body<Data: Send, Error: Send> + Send + Unpin + 'static,
        verifier: StreamVerifier,
        lifecycle: &Lifecycle,
    ) {
        let counter = self.counter.clone();
        lifecycle.spawn("watcher", async move {
            if let Err(error) = counter.read(body, verifier).await {
                counter.first_error.get_or_init(|| error);
            }
        });
    }
}

impl DeliveryCounter {
    /// Number of events received so far. Fails if any watcher has failed.
    pub(super) fn deliveries(&self) -> Result<u64> {
        match self.first_error.get() {
            Some(error) => bail!("a watcher failed: {error}"),
            None => Ok(self.deliveries.load(Ordering::Relaxed)),
        }
    }

    async fn read(&self, mut body: impl Body + Unpin, mut verifier: StreamVerifier) -> Result<()> {
        while let Some(Ok(frame)) = body.frame().await {
            let Ok(mut data) = frame.into_data() else { continue };
            let mut events = 0;
            while data.has_remaining() {
                events += verifier.verify(data.chunk())?;
                data.advance(data.chunk().len());
            }
            self.deliveries.fetch_add(events, Ordering::Relaxed);
        }
        bail!("its watch ended")
    }
}
