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

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use weir_core::mirror::Health;
use weir_core::{MirrorId, SlotSet, WindowBounds};
use weir_proto::session::Unmirrored;
use weir_shard_node::feed::freshness;
use weir_shard_node::feed::freshness::tick::{Tick, TickNamespace};
use weir_shard_node::feed::handle::FeedHandle;
use weir_shard_node::feed::reflector::Reader;
use weir_shard_node::feed::ring::SubscriberId;
use weir_shard_node::feed_registry::starting;
use weir_shard_node::follower::local;
use weir_shard_node::shard::cell::NodeCell;

use super::consistency::SelfCheck;
use super::feed::{Feed, RemoteFeed};
use super::registry::{Backing, Entry, MirrorState, Mirrors, StartError};
use super::watchdog::{Feeds, Watchdog};
use super::{Mirror, nodes};
use crate::hub::fanout::Fanout;
use crate::peers::Peers;
use crate::shards::Shards;

/// The delay before retrying a failed start.
const DESCRIBE_AGAIN: Duration = Duration::from_secs(5);

/// The reason why a mirror ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ended {
    /// It reached the idle timeout.
    Idle,
    /// The resource was removed, changed or is forbidden to weir.
    Gone,
}

// === impl Mirrors ===

impl Mirrors {
    /// Runs a mirror until it ends, retrying failed starts, and then unregisters it.
    pub(super) async fn live(self: Arc<Self>, id: MirrorId, entry: Entry) {
        let mut is_news = true;
        while let Err(error) = self.try_to_live(&id, &entry).await {
            if std::mem::take(&mut is_news) {
                warn!(resource = %id, error = &error as &dyn std::error::Error, "not mirrored");
            }
            entry.may_start_later.store(error.is_temporary(), Ordering::Release);
            let is_forbidden = matches!(error, StartError::Unmirrored { reason: Unmirrored::Forbidden, .. });
            entry.is_over_limit.store(is_forbidden, Ordering::Release);
            entry.state.send_replace(MirrorState::Refused);
            let refused = Instant::now();
            tokio::time::sleep(DESCRIBE_AGAIN).await;
            if entry.usage.idle_since().is_some_and(|since| since <= refused) {
                break;
            }
        }
        entry.usage.end();
        if let MirrorState::Ready(mirror) = &*entry.state.borrow() {
            mirror.end();
        }
        self.remove(&id, &entry);
    }

    /// Runs a mirror once, without retrying.
    async fn try_to_live(&self, id: &MirrorId, entry: &Entry) -> Result<(), StartError> {
        if let Some(retry_at) = self.memory.retry_at(id) {
            entry.may_start_later.store(true, Ordering::Release);
            entry.is_over_limit.store(true, Ordering::Release);
            entry.state.send_replace(MirrorState::Refused);
            // The mirror ends with its backoff, and loads again only if a request still wants it.
            tokio::time::sleep_until(retry_at).await;
            return Ok(());
        }
        // Not a child of the process's token: the tasks end with this future, and shutdown must not look like
        // the mirror ending.
        let stop = CancellationToken::new();
        let _ending = stop.clone().drop_guard();
        let ended = tokio::select! {
            biased;
            () = self.unused(id, entry) => Ok(Ended::Idle),
            ended = self.serve(id, entry, &stop) => ended,
        };
        stop.cancel();
        entry.health.send_replace(Health::Live);
        if let Backing::Nodes(peers) = &self.backing {
            peers.all().iter().for_each(|peer| peer.detach(id));
        }
        let why = ended?;
        info!(resource = %id, ?why, "mirror ended");
        Ok(())
    }

    /// Resolves when the mirror reaches its idle timeout or is evicted. Configured mirrors have no timeout.
    async fn unused(&self, id: &MirrorId, entry: &Entry) {
        entry.usage.until_idle((!self.is_pinned(id)).then_some(self.idle)).await;
    }

    async fn serve(
        &self,
        id: &MirrorId,
        entry: &Entry,
        stop: &CancellationToken,
    ) -> Result<Ended, StartError> {
        match &self.backing {
            Backing::Local { shards, bounds, tick } => {
                let (mirror, feed) = self.assemble(id, (*shards, *bounds, tick.as_ref()), stop).await?;
                let watchdog = self.watchdog(id, Feeds::Local(feed), mirror.fanout());
                tokio::select! {
                    () = stop.cancelled() => {}
                    () = watchdog.run(&entry.health) => {}
                    () = self.answer(mirror, &entry.state) => {}
                }
            }
            Backing::Nodes(peers) => self.serve_nodes(id, peers, entry).await?,
        }
        Ok(Ended::Gone)
    }

    /// Builds the mirror's parts in this process and starts their tasks.
    async fn assemble(
        &self,
        id: &MirrorId,
        (shards, bounds, tick): (usize, WindowBounds, Option<&TickNamespace>),
        stop: &CancellationToken,
    ) -> Result<(Mirror, Arc<FeedHandle>), StartError> {
        let instances = self.upstream.instances();
        let first = self.len() % instances.len();
        let described = starting::readable(&self.upstream, id, first).await;
        let spec =
            described.map_err(|source| StartError::Describe { resource: id.group_resource(), source })?;
        let counters = self.feeds.of(&id.resource);
        let tick = tick.and_then(|namespace| Tick::of(&spec, namespace, &counters));
        let (questions, asking) = freshness::questions(tick);
        let feed = FeedHandle::new(questions).counted_by(counters);
        let (spec, feed) = (Arc::new(spec), Arc::new(feed));
        let nodes = (0..shards).map(|index| NodeCell::new(SlotSet::of_shard(index, shards), bounds));
        let nodes: Vec<_> = nodes.map(Arc::new).collect();
        for (index, node) in nodes.iter().enumerate() {
            let carry = local::run(feed.clone(), node.clone(), SubscriberId(index as u64), self.started);
            self.carry(format!("shard {index} of {id}"), carry, stop);
        }
        let fanout = Arc::new(Fanout::new(Shards::local(nodes)));
        self.carry(format!("fan-out of {id}"), fanout.clone().run(), stop);
        let reader = Reader::new(self.upstream.clone(), spec.clone(), (feed.clone(), asking), first);
        self.carry(format!("feed of {id}"), reader.run(), stop);
        let proofs = self.counts.0.of(&id.group_resource()).with_timeout(self.proof_limit);
        Ok((Mirror::new(spec, Feed::Local(feed.clone()), (fanout, proofs, self.past())), feed))
    }

    /// Serves a mirror from remote nodes until it changes or no node hosts it.
    async fn serve_nodes(&self, id: &MirrorId, peers: &Arc<Peers>, entry: &Entry) -> Result<(), StartError> {
        let state = &entry.state;
        let slots = (0..peers.shards()).map(|index| SlotSet::of_shard(index, peers.shards()));
        let fanout = Arc::new(Fanout::new(Shards::new(slots.collect())));
        let told = nodes::Told::new(id, peers, &fanout);
        let (spec, facts) = (told.spec(), told.facts());
        let answering = async {
            let Some(spec) = nodes::first(spec).await else { return };
            let feed = RemoteFeed::new(peers.clone(), id.clone(), facts);
            let proofs = self.counts.0.of(&id.group_resource()).with_timeout(self.proof_limit);
            let parts = (fanout.clone(), proofs, self.past());
            self.answer(Mirror::new(spec, Feed::Remote(feed), parts), state).await;
        };
        let refused = |reason| StartError::Unmirrored { resource: id.group_resource(), reason };
        tokio::select! {
            followed = told.follow(|| matches!(*state.borrow(), MirrorState::Ready(_))) => followed.map_err(refused),
            () = fanout.clone().run() => Ok(()),
            () = self.watchdog(id, Feeds::Nodes(peers.clone()), &fanout).run(&entry.health) => Ok(()),
            () = answering => Ok(()),
        }
    }

    fn watchdog(&self, id: &MirrorId, feeds: Feeds, fanout: &Arc<Fanout>) -> Watchdog {
        Watchdog { id: id.clone(), feeds, fanout: fanout.clone(), probe: self.probe.clone() }
    }

    /// Spawns an essential task of a mirror. The mirror ends when the task does.
    fn carry(&self, name: String, task: impl Future<Output = ()> + Send + 'static, stop: &CancellationToken) {
        let stop = stop.clone();
        self.lifecycle.spawn(name, async move {
            // The mirror ends whether the task was cancelled or returned.
            let _ = stop.run_until_cancelled(task).await;
            stop.cancel();
        });
    }

    /// Publishes the mirror once it is loaded, tracks restores and runs the consistency check. Runs until
    /// dropped.
    async fn answer(&self, mirror: Mirror, state: &watch::Sender<MirrorState>) {
        // Clears `Refused` from an earlier attempt.
        state.send_replace(MirrorState::Loading);
        let mirror = Arc::new(mirror);
        self.memory.track(&mirror);
        let counts = self.counts.1.of(&mirror.spec().id.resource.group_resource());
        let check = SelfCheck::new(mirror.clone(), self.check_every, counts);
        let ready = async {
            let mut facts = mirror.feed().facts();
            // Cannot fail: the mirror owns the senders.
            let _ = facts.wait_for(Option::is_some).await;
            let _ = mirror.fanout().frontier().wait_for(|frontier| !frontier.is_zero()).await;
            info!(resource = %mirror.spec().id.resource, "mirror ready");
            state.send_replace(MirrorState::Ready(mirror.clone()));
        };
        tokio::join!(mirror.clone().follow_restores(), mirror.keep_past(), check.run(), ready);
    }
}
