//! The lifecycle of one mirror: discovery, loading and serving.
//!
//! A mirror ends, with all its tasks, when it has been idle for long or upstream no longer serves its
//! resource to weir. A failed start is retried for as long as the mirror is requested, and requests pass
//! through meanwhile.
//!
//! With remote nodes all tasks are part of one future, so an old mirror cannot send to a node after its
//! successor has started.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};
use weir_core::mirror::{Health, MirrorSpec, Representation};
use weir_core::resource::Family;
use weir_core::{SlotSet, WindowBounds};
use weir_daemon::Retried;
use weir_shard_node::{Assembly, TickNamespace, warn_of_forbidden};

use super::Mirror;
use super::compaction::CompactionEstimate;
use super::consistency::ConsistencyChecker;
use super::consistency::defaults::check_defaults;
use super::consistency::suspension::Suspension;
use super::feed::{Feed, RemoteFeed, any_node_lacks_memory};
use super::nodes::NodeTracker;
use super::proofs::PROOF_TIMEOUT;
use super::registry::{Backing, Entry, MirrorState, Mirrors, StartError};
use super::watchdog::{ReportSource, Watchdog};
use crate::hub::fanout::Fanout;
use crate::hub::relists::Relists;
use crate::pass::Refusal;
use crate::peers::Peers;
use crate::shards::Shards;

/// The delay before retrying a failed start.
const START_RETRY_INTERVAL: Duration = Duration::from_secs(5);

impl Mirrors {
    /// Runs a mirror until it ends, retrying failed starts.
    pub(super) async fn run_mirror(self: Arc<Self>, entry: Arc<Entry>) {
        let mut is_first_failure = true;
        let mut was_forbidden = false;
        while let Err(error) = self.run_once(&entry).await {
            if entry.id.representation == Representation::PROTOBUF && error.is_not_encoded() {
                // Requests now negotiate another encoding, so none needs a retry.
                self.families.record(&entry.id.resource, Family::Custom);
                break;
            }
            let is_forbidden = error.is_forbidden();
            let is_optional =
                entry.id.resource.kind_facts().has_optional_mirror && !self.is_pinned(&entry.id);
            if is_optional && (is_forbidden || error.refusal() == Refusal::ByNodes) {
                // Withholding the permission is the way to keep Events from being mirrored.
                debug!(resource = %entry.id, error = &error as &dyn std::error::Error, "not mirrored");
            } else if is_forbidden && !was_forbidden {
                warn_of_forbidden(&entry.id.group_resource(), &error);
            } else if is_first_failure {
                let remedy = (error.refusal() == Refusal::ByNodes).then_some(
                    "see the shard nodes' logs: they may lack a permission, memory, or the name in --mirror",
                );
                warn!(resource = %entry.id, error = &error as &dyn std::error::Error, remedy, "not mirrored");
            }
            entry.refuse(match (error.refusal(), &self.backing) {
                _ if is_forbidden && was_forbidden => Refusal::Forbidden,
                (Refusal::ByNodes, Backing::Nodes(peers))
                    if any_node_lacks_memory(peers, &entry.id).await =>
                {
                    Refusal::MemoryLimit
                }
                (refusal, _) => refusal,
            });
            if entry.is_configured.load(Ordering::Relaxed) {
                Retried::MirrorStart.failed(&entry.id, &error);
            } else if error.refusal() == Refusal::Transient && !is_forbidden {
                // A client may have invented the resource.
                Retried::MirrorStart.failed("other", &error);
            }
            is_first_failure = false;
            was_forbidden = is_forbidden;
            let refused_at = Instant::now();
            tokio::time::sleep(START_RETRY_INTERVAL).await;
            let awaits_permission = is_forbidden && entry.is_configured.load(Ordering::Relaxed);
            let is_idle = entry.usage.idle_since().is_some_and(|since| since <= refused_at);
            // A request may have come since.
            if !awaits_permission && is_idle && entry.usage.end_if_unused() {
                break;
            }
        }
        entry.usage.end();
        if let Some(mirror) = entry.ready() {
            mirror.fanout().end();
        }
        entry.state.send_replace(MirrorState::Over);
    }

    /// Runs a mirror without retrying. Fails only if the mirror cannot start.
    async fn run_once(&self, entry: &Entry) -> Result<(), StartError> {
        let id = &entry.id;
        if let Some(retry_at) = self.running.abandoned_until(id) {
            entry.refuse(Refusal::MemoryLimit);
            // The mirror ends with its backoff, and loads again only if a request still needs it.
            tokio::time::sleep_until(retry_at).await;
            return Ok(());
        }
        let serve = async {
            match &self.backing {
                Backing::Local { shards, bounds, tick } => {
                    self.serve_local(entry, *shards, *bounds, tick.as_ref()).await
                }
                Backing::Nodes(peers) => self.serve_remote(entry, peers).await,
            }
        };
        let idle_timeout = (!self.is_pinned(id)).then_some(self.options.idle_timeout);
        let result = entry.run(idle_timeout, Box::pin(serve)).await;
        if result.is_none()
            && let Some(mirror) = entry.ready()
        {
            // Its events were right, so its watches end without an error and resume upstream.
            mirror.fanout().set_stale(true);
        }
        entry.health.send_replace(Health::Live);
        if let Backing::Nodes(peers) = &self.backing {
            peers.all().iter().for_each(|peer| peer.detach(id));
        }
        let reason =
            result.transpose()?.map_or("idle or evicted", |()| "resource removed, changed or forbidden");
        info!(resource = %id, reason, "mirror ended");
        Ok(())
    }

    /// Serves a mirror from a feed and stores in this process, until one of their tasks exits.
    async fn serve_local(
        &self,
        entry: &Entry,
        shards: usize,
        bounds: WindowBounds,
        tick: Option<&TickNamespace>,
    ) -> Result<(), StartError> {
        let id = &entry.id;
        // Not a child of the process's token: the tasks end with this future, and shutdown must not look like
        // the mirror ending.
        let stop = CancellationToken::new();
        let _stop_on_drop = stop.clone().drop_guard();
        let lifecycle = self.lifecycle.clone();
        let mut assembly =
            Assembly::new(id.clone(), &slots_of(shards), bounds, self.started(), lifecycle, stop.clone());
        let feed = assembly.start_feed(&self.upstream, &self.feed_metrics, tick).await;
        let feed = feed.map_err(|source| StartError::Describe { resource: id.group_resource(), source })?;
        let relists = Relists::Local(feed.handle.routine_relists());
        let fanout = Arc::new(Fanout::new(
            Shards::local(assembly.cells().to_vec()),
            Some(relists),
            self.options.max_event_delay,
        ));
        assembly.spawn(format!("fan-out of {id}"), fanout.clone().run());
        // Only a failed start is retried, so an entry gets no second assembly.
        entry.assembly.get_or_init(|| Arc::new(assembly));
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.watchdog(entry, ReportSource::Local(feed.handle.clone()), &fanout).run() => {}
            () = self.publish(entry, feed.spec, Feed::Local(feed.handle), fanout.clone()) => {}
        }
        Ok(())
    }

    /// Serves a mirror from shard nodes, until it changes or no node hosts it.
    async fn serve_remote(&self, entry: &Entry, peers: &Arc<Peers>) -> Result<(), StartError> {
        let id = &entry.id;
        let relists = Relists::of_nodes(peers.clone(), id.clone());
        let fanout = Arc::new(Fanout::new(
            Shards::new(slots_of(peers.shards())),
            Some(relists),
            self.options.max_event_delay,
        ));
        let nodes = NodeTracker::new(id, peers, &fanout);
        let publish = async {
            let Some(spec) = nodes.first_spec().await else { return };
            let feed = RemoteFeed::new(peers.clone(), id.clone(), nodes.facts());
            self.publish(entry, spec, Feed::Remote(feed), fanout.clone()).await;
        };
        let refused = |reason| StartError::Unmirrored { resource: id.group_resource(), reason };
        tokio::select! {
            result = nodes.run(|| entry.ready().is_some()) => result.map_err(refused),
            () = fanout.clone().run() => Ok(()),
            () = self.watchdog(entry, ReportSource::Nodes(peers.clone()), &fanout).run() => Ok(()),
            () = publish => Ok(()),
        }
    }

    fn watchdog<'a>(&'a self, entry: &'a Entry, source: ReportSource, fanout: &'a Fanout) -> Watchdog<'a> {
        Watchdog {
            id: &entry.id,
            health: &entry.health,
            contact: &entry.contact,
            is_suspended: &entry.is_suspended,
            source,
            fanout,
            upstream: &self.upstream,
        }
    }

    /// Publishes the mirror once it is loaded, and runs the consistency check. Runs until
    /// dropped.
    async fn publish(&self, entry: &Entry, spec: Arc<MirrorSpec>, feed: Feed, fanout: Arc<Fanout>) {
        self.families.record(&entry.id.resource, spec.form.family());
        // Clears `Refused` from an earlier attempt.
        entry.state.send_replace(MirrorState::Loading);
        let resource = entry.id.group_resource();
        fanout.measure_delivery_lag(self.delivery_metrics.of(&resource));
        let proofs = self.proof_metrics.of(&resource, self.options.proof_timeout.unwrap_or(PROOF_TIMEOUT));
        let compaction = CompactionEstimate::new(self.options.compaction_interval);
        let mirror = Arc::new(Mirror::new(spec, feed, fanout, proofs, compaction));
        let checker = ConsistencyChecker::new(
            mirror.clone(),
            self.options.check_interval,
            self.check_metrics.of(&resource),
            Suspension::new(&entry.is_suspended, self.options.min_suspension),
        );
        let ready = async {
            let mut facts = mirror.feed().facts();
            // Cannot fail: the senders outlive this future.
            let _ = facts.wait_for(Option::is_some).await;
            let _ = mirror.fanout().frontier().wait_for(|frontier| !frontier.is_zero()).await;
            info!(resource = %entry.id.resource, "mirror ready");
            if entry.is_configured.load(Ordering::Relaxed) {
                Retried::MirrorStart.succeeded(&entry.id);
            } else {
                Retried::MirrorStart.succeeded("other");
            }
            let gap = mirror.open_gap().map(Box::pin);
            entry.state.send_replace(MirrorState::Ready(mirror.clone()));
            OptionFuture::from(gap).await;
        };
        let defaults = Box::pin(check_defaults(&mirror, self.options.check_interval));
        tokio::join!(mirror.sample_frontier(), checker.run(), defaults, ready);
    }
}

/// The slots of each of `shards` shards.
fn slots_of(shards: usize) -> Vec<SlotSet> {
    (0..shards).map(|index| SlotSet::of_shard(index, shards)).collect()
}
