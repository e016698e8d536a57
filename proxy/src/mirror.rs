//! The proxy's view of one mirror, and the registry of all mirrors.
//!
//! A mirror starts when the configuration names it, or on an authorized request for which it saves upstream
//! work. It can serve once every shard has loaded a list. It ends when it has been idle for long or upstream
//! no longer serves its resource.

pub mod body_cache;
pub mod compaction;
pub mod consistency;
mod demand;
pub mod feed;
mod lifecycle;
mod memory;
mod nodes;
pub mod point_reads;
pub mod proofs;
pub mod registry;
pub mod remaining;
pub mod usage;
mod watchdog;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use weir_core::ResourceVersion;
use weir_core::mirror::{MirrorFacts, MirrorSpec};
use weir_core::window::Window;

use self::compaction::CompactionEstimate;
use self::consistency::UpstreamSample;
use self::feed::Feed;
use self::point_reads::PointReads;
use self::proofs::Proofs;
use self::remaining::RemainingCounts;
use crate::hub::fanout::Fanout;
use crate::shards::Shards;

/// How long old revisions are rejected after a restore. client-go retries within 30 s, and revisions of the
/// old and new history are indistinguishable.
const REFUSE_AFTER_RESTORE: Duration = Duration::from_secs(75);

/// The timeout and polling interval for waiting until replicas reach the highest revision already served.
const BEHIND_LIMIT: Duration = Duration::from_secs(1);
const BEHIND_LOOK: Duration = Duration::from_millis(10);

/// The cached copy of one resource in one encoding.
#[derive(Debug)]
pub struct Mirror {
    spec: Arc<MirrorSpec>,
    feed: Feed,
    fanout: Arc<Fanout>,
    proofs: Proofs,
    /// The highest revision that has been served.
    shown: AtomicU64,
    /// The highest revision that upstream is known to have reached.
    proved: AtomicU64,
    refused: Mutex<Option<Refused>>,
    remaining: RemainingCounts,
    past: CompactionEstimate,
    points: PointReads,
    /// The latest mismatch for the consistency check to examine.
    suspected: watch::Sender<Option<UpstreamSample>>,
}

/// The revisions that may predate a restore, and how long they are rejected.
#[derive(Clone, Copy, Debug)]
struct Refused {
    up_to: ResourceVersion,
    until: Instant,
}

// === impl Mirror ===

impl Mirror {
    pub(crate) fn new(
        spec: Arc<MirrorSpec>,
        feed: Feed,
        (fanout, proofs, past): (Arc<Fanout>, Proofs, CompactionEstimate),
    ) -> Self {
        Self {
            spec,
            feed,
            fanout,
            proofs,
            shown: AtomicU64::new(0),
            proved: AtomicU64::new(0),
            refused: Mutex::default(),
            remaining: RemainingCounts::default(),
            past,
            points: PointReads::default(),
            suspected: watch::Sender::new(None),
        }
    }

    /// The mirrored resource and its schema.
    pub fn spec(&self) -> &Arc<MirrorSpec> {
        &self.spec
    }

    /// The details that responses copy from upstream, such as warnings. `None` before the first list.
    pub fn facts(&self) -> Option<Arc<MirrorFacts>> {
        self.feed.facts().borrow().clone()
    }

    /// The feed, which sends probes to upstream.
    pub fn feed(&self) -> &Feed {
        &self.feed
    }

    /// Waits until all shards have reached `revision`.
    pub async fn reached(&self, revision: ResourceVersion) {
        self.fanout.reached(revision).await;
    }

    /// Waits until all shards have content, for example after they were emptied.
    pub async fn loaded(&self) {
        self.reached(ResourceVersion::ZERO.next()).await;
    }

    /// Whether the mirror has ended permanently.
    pub fn has_ended(&self) -> bool {
        self.fanout.has_ended()
    }

    /// Merges and hubs.
    pub fn fanout(&self) -> &Arc<Fanout> {
        &self.fanout
    }

    /// The rate limiter for single-object probes.
    pub fn point_reads(&self) -> &PointReads {
        &self.points
    }

    /// The proof metrics and timeout.
    pub fn proofs(&self) -> &Proofs {
        &self.proofs
    }

    /// The shards.
    pub fn shards(&self) -> &Shards {
        self.fanout.shards()
    }

    /// The revisions that all shards can serve.
    pub fn window(&self) -> Option<Window> {
        self.shards().window()
    }

    /// The newest revision that all shards can serve. `None` if there is none or it is below one already
    /// served.
    pub fn newest(&self) -> Option<ResourceVersion> {
        let newest = self.window()?.frontier;
        let shown = self.shown.fetch_max(newest.get(), Ordering::AcqRel);
        (shown <= newest.get()).then_some(newest)
    }

    /// Like [`Mirror::newest`], but waits up to 1 s if the remaining replicas are behind a revision already
    /// served.
    pub async fn wait_for_newest(&self) -> Option<ResourceVersion> {
        let deadline = Instant::now() + BEHIND_LIMIT;
        loop {
            let newest = self.newest();
            if newest.is_some() || self.window().is_none() || Instant::now() >= deadline {
                return newest;
            }
            tokio::time::sleep(BEHIND_LOOK).await;
        }
    }

    /// The cache of `remainingItemCount` values.
    pub fn remaining_counts(&self) -> &RemainingCounts {
        &self.remaining
    }

    /// The frontier's recent history, for estimating upstream's compaction.
    pub fn compaction(&self) -> &CompactionEstimate {
        &self.past
    }

    /// Samples the frontier periodically. Runs until dropped.
    pub(crate) async fn keep_past(&self) {
        loop {
            if let Some(window) = self.window() {
                self.past.sample(window.frontier);
            }
            tokio::time::sleep(self.past.sample_interval()).await;
        }
    }

    /// Records that upstream has reached `revision`.
    pub fn record_proved(&self, revision: ResourceVersion) {
        self.proved.fetch_max(revision.get(), Ordering::AcqRel);
    }

    /// The highest revision that upstream is known to have reached.
    pub fn highest_proved(&self) -> ResourceVersion {
        ResourceVersion::new(self.proved.load(Ordering::Acquire))
    }

    /// Reports a mismatch with upstream to the consistency check. The mirror may merely be behind.
    pub fn report_mismatch(&self, suspicion: UpstreamSample) {
        self.suspected.send_replace(Some(suspicion));
    }

    fn suspicions(&self) -> watch::Receiver<Option<UpstreamSample>> {
        self.suspected.subscribe()
    }

    /// Whether a watch may resume from `after`. False if the revision may predate a recent restore.
    pub fn may_resume(&self, after: ResourceVersion) -> bool {
        self.refused.lock().is_none_or(|refused| after > refused.up_to || Instant::now() >= refused.until)
    }

    /// Ends all current and future watches.
    pub(crate) fn end(&self) {
        self.fanout.end();
    }

    /// Resets revision state after each restore and rejects old revisions for a while. Runs until dropped.
    pub(crate) async fn follow_restores(self: Arc<Self>) {
        let mut restored = self.fanout.restored();
        let mut times = restored.borrow().times;
        while restored.changed().await.is_ok() {
            let restore = *restored.borrow_and_update();
            let up_to = restore.up_to;
            if restore.times != times {
                times = restore.times;
                self.shown.store(0, Ordering::Release);
                self.proved.store(0, Ordering::Release);
                self.remaining.clear();
                self.past.clear();
            }
            *self.refused.lock() = Some(Refused { up_to, until: Instant::now() + REFUSE_AFTER_RESTORE });
        }
    }
}

#[doc(hidden)]
pub use self::{body_cache as bodies, compaction as past, consistency as check, point_reads as points};
