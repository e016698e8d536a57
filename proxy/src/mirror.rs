//! The proxy's view of one mirror, and the registry of all mirrors.
//!
//! A mirror starts when the configuration names it, or on an authorized request for which it saves upstream
//! work. It can serve once every shard has loaded a list. It ends when it has been idle for long or upstream
//! no longer serves its resource.

pub mod body_cache;
pub mod compaction;
pub mod consistency;
mod demand;
mod families;
pub mod feed;
mod highest_served;
mod lifecycle;
pub mod local_replicas;
mod memory;
mod nodes;
pub mod point_reads;
pub mod proofs;
pub mod registry;
pub mod remaining;
pub mod status;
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
use self::highest_served::HighestServed;
use self::point_reads::PointReads;
use self::proofs::Proofs;
use self::remaining::RemainingCounts;
use crate::hub::fanout::Fanout;
use crate::shards::Shards;

/// How long old revisions are rejected after a restore. client-go retries within 30 s, and revisions of the
/// old and new history are indistinguishable.
const RESTORE_FENCE_DURATION: Duration = Duration::from_secs(75);

/// How long a read waits for replicas to reach the highest revision already served.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The cached copy of one resource in one encoding.
#[derive(Debug)]
pub struct Mirror {
    spec: Arc<MirrorSpec>,
    feed: Feed,
    fanout: Arc<Fanout>,
    proofs: Proofs,
    highest_served: Mutex<HighestServed>,
    /// The highest revision that upstream is known to have reached.
    highest_proved: AtomicU64,
    restore_fence: Mutex<Option<RestoreFence>>,
    remaining_counts: RemainingCounts,
    compaction: CompactionEstimate,
    point_reads: PointReads,
    /// The latest mismatch for the consistency check to examine.
    mismatch: watch::Sender<Option<UpstreamSample>>,
}

/// The revisions that may predate a restore, and how long they are rejected.
#[derive(Clone, Copy, Debug)]
struct RestoreFence {
    up_to: ResourceVersion,
    until: Instant,
}

impl Mirror {
    fn new(
        spec: Arc<MirrorSpec>,
        feed: Feed,
        fanout: Arc<Fanout>,
        proofs: Proofs,
        compaction: CompactionEstimate,
    ) -> Self {
        Self {
            spec,
            feed,
            fanout,
            proofs,
            highest_served: Mutex::default(),
            highest_proved: AtomicU64::new(0),
            restore_fence: Mutex::default(),
            remaining_counts: RemainingCounts::default(),
            compaction,
            point_reads: PointReads::default(),
            mismatch: watch::Sender::new(None),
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
        &self.point_reads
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
        let (history, window) = self.shards().history_and_window()?;
        self.highest_served.lock().try_advance(history, window.frontier).then_some(window.frontier)
    }

    /// Like [`Mirror::newest`], but waits up to 1 s if the remaining replicas are behind a revision already
    /// served.
    pub async fn wait_for_newest(&self) -> Option<ResourceVersion> {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            let newest = self.newest();
            if newest.is_some() || self.window().is_none() || Instant::now() >= deadline {
                return newest;
            }
            tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
        }
    }

    /// The cache of `remainingItemCount` values.
    pub fn remaining_counts(&self) -> &RemainingCounts {
        &self.remaining_counts
    }

    /// The frontier's recent history, for estimating upstream's compaction.
    pub fn compaction(&self) -> &CompactionEstimate {
        &self.compaction
    }

    /// Samples the frontier periodically. Runs until dropped.
    async fn sample_frontier(&self) {
        loop {
            if let Some(window) = self.window() {
                self.compaction.sample(window.frontier);
            }
            tokio::time::sleep(self.compaction.sample_interval()).await;
        }
    }

    /// Records that upstream has reached `revision`.
    pub fn record_proved(&self, revision: ResourceVersion) {
        self.highest_proved.fetch_max(revision.get(), Ordering::AcqRel);
    }

    /// The highest revision that upstream is known to have reached.
    pub fn highest_proved(&self) -> ResourceVersion {
        ResourceVersion::new(self.highest_proved.load(Ordering::Acquire))
    }

    /// Reports a mismatch with upstream to the consistency check. The mirror may merely be behind.
    pub fn report_mismatch(&self, sample: UpstreamSample) {
        self.mismatch.send_replace(Some(sample));
    }

    /// Whether a watch may resume from `after`. False if the revision may predate a recent restore.
    pub fn may_resume(&self, after: ResourceVersion) -> bool {
        self.restore_fence.lock().is_none_or(|fence| after > fence.up_to || Instant::now() >= fence.until)
    }

    /// Resets revision state after each restore and rejects old revisions for a while. Runs until dropped.
    async fn follow_restores(&self) {
        let mut restored = self.fanout.restored();
        let mut times = restored.borrow().times;
        while restored.changed().await.is_ok() {
            let restore = *restored.borrow_and_update();
            let up_to = restore.up_to;
            if restore.times != times {
                times = restore.times;
                *self.highest_served.lock() = HighestServed::default();
                self.highest_proved.store(0, Ordering::Release);
                self.remaining_counts.clear();
                self.compaction.clear();
            }
            *self.restore_fence.lock() =
                Some(RestoreFence { up_to, until: Instant::now() + RESTORE_FENCE_DURATION });
        }
    }
}

pub use crate::compat::mirror::*;
