//! The proxy's view of one mirror, and the registry of all mirrors.
//!
//! A mirror starts when the configuration names it, or on an authorized request for which it saves upstream
//! work. It can serve once every shard has loaded a list. It ends when it has been idle for long or upstream
//! no longer serves its resource.

pub(crate) mod compaction;
pub(crate) mod consistency;
pub(crate) mod epoch;
mod event_scopes;
mod families;
pub(crate) mod feed;
mod lifecycle;
pub(crate) mod local_replicas;
mod memory;
mod nodes;
pub(crate) mod options;
pub(crate) mod point_reads;
pub(crate) mod poller_waits;
pub(crate) mod proofs;
pub(crate) mod registry;
pub(crate) mod remaining;
pub(crate) mod segment_cache;
mod startup;
pub(crate) mod status;
mod totals;
pub(crate) mod upstream_count;
mod watchdog;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;
use weir_core::mirror::{MirrorFacts, MirrorSpec};
use weir_core::window::Window;
use weir_core::{History, KindFacts, ResourceVersion};
use weir_reads::rules::{Fleets, GetSharing};
use weir_shard_node::Gap;
pub(crate) use weir_shard_node::UsageGuard;

use self::compaction::CompactionEstimate;
use self::consistency::UpstreamSample;
use self::epoch::Epoch;
use self::feed::Feed;
use self::point_reads::PointReads;
use self::poller_waits::PollerWaits;
use self::proofs::Proofs;
use self::remaining::RemainingCounts;
use self::totals::Totals;
use crate::hub::fanout::Fanout;
use crate::shards::Shards;

/// The cached copy of one resource in one encoding.
#[derive(Debug)]
pub struct Mirror {
    spec: Arc<MirrorSpec>,
    feed: Feed,
    fanout: Arc<Fanout>,
    proofs: Proofs,
    epoch: Mutex<Arc<Epoch>>,
    /// The history that has failed a consistency check, until it has been rebuilt.
    wrong_history: Mutex<Option<History>>,
    remaining_counts: RemainingCounts,
    compaction: CompactionEstimate,
    point_reads: PointReads,
    namespace_reads: PointReads,
    get_sharing: Mutex<GetSharing>,
    fleets: Mutex<Fleets>,
    pollers: PollerWaits,
    totals: Totals,
    /// Set before the mirror is ready, if its feed is in this process.
    gap: OnceLock<Gap>,
    /// The latest mismatch for the consistency check to examine.
    mismatch: watch::Sender<Option<UpstreamSample>>,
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
            epoch: Mutex::new(Arc::new(Epoch::new(fanout.shards(), History::FIRST))),
            wrong_history: Mutex::default(),
            spec,
            feed,
            fanout,
            proofs,
            remaining_counts: RemainingCounts::default(),
            compaction,
            point_reads: PointReads::default(),
            namespace_reads: PointReads::default(),
            get_sharing: Mutex::new(GetSharing::new(Instant::now())),
            fleets: Mutex::default(),
            pollers: PollerWaits::default(),
            totals: Totals::default(),
            gap: OnceLock::new(),
            mismatch: watch::Sender::new(None),
        }
    }

    /// The mirrored resource and its schema.
    pub(crate) fn spec(&self) -> &Arc<MirrorSpec> {
        &self.spec
    }

    pub(crate) fn kind_facts(&self) -> KindFacts {
        self.spec.id.resource.kind_facts()
    }

    /// The details that responses copy from upstream, such as warnings. `None` before the first list.
    pub(crate) fn facts(&self) -> Option<Arc<MirrorFacts>> {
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
    pub(crate) async fn loaded(&self) {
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
    pub(crate) fn point_reads(&self) -> &PointReads {
        &self.point_reads
    }

    /// The recent reads of namespaces, counted apart so that kubelets make no list part of a crowd.
    pub(crate) fn namespace_reads(&self) -> &PointReads {
        &self.namespace_reads
    }

    /// The state that decides whether consistent gets share probes.
    pub(crate) fn get_sharing(&self) -> MutexGuard<'_, GetSharing> {
        self.get_sharing.lock()
    }

    /// The recent readers that needed a proof.
    pub(crate) fn fleets(&self) -> MutexGuard<'_, Fleets> {
        self.fleets.lock()
    }

    /// Like [`Self::fleets`], for Events.
    pub(crate) fn pollers(&self) -> &PollerWaits {
        &self.pollers
    }

    /// The proof metrics and timeout.
    pub(crate) fn proofs(&self) -> &Proofs {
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

    /// The current history. `None` while a shard has no content in it, or that is known to be wrong.
    pub(crate) fn epoch(&self) -> Option<Arc<Epoch>> {
        let history = self.shards().history().filter(|_| !self.is_wrong())?;
        let mut epoch = self.epoch.lock();
        // The second look keeps a slow caller from bringing the previous history back.
        if epoch.history != history && self.shards().history() == Some(history) {
            *epoch = Arc::new(Epoch::new(self.shards(), history));
            self.compaction.clear();
        }
        Some(epoch.clone())
    }

    /// The revisions below `floor`, if that is still the mirror's first list.
    pub(crate) fn gap_below(&self, epoch: &Epoch, floor: ResourceVersion) -> Option<&Gap> {
        self.gap.get().filter(|gap| gap.ends_at(epoch.history, floor))
    }

    /// Takes the floor for the first list, and returns the task that reads the changes below it on demand.
    fn open_gap(&self) -> Option<impl Future<Output = ()>> {
        let Feed::Local(feed) = &self.feed else { return None };
        let floor = self.shards().in_history(History::FIRST).window()?.floor;
        Some(self.gap.get_or_init(|| Gap::new(History::FIRST, floor)).run(feed, &self.spec))
    }

    /// The newest revision that all shards can serve. `None` if there is none or it is below one already
    /// served.
    pub fn newest(&self) -> Option<ResourceVersion> {
        self.epoch()?.newest()
    }

    /// The cache of `remainingItemCount` values.
    pub(crate) fn remaining_counts(&self) -> &RemainingCounts {
        &self.remaining_counts
    }

    /// The frontier's recent history, for estimating upstream's compaction.
    pub fn compaction(&self) -> &CompactionEstimate {
        &self.compaction
    }

    /// Samples the frontier periodically. Runs until dropped.
    async fn sample_frontier(&self) {
        loop {
            if let Some(window) = self.epoch().and_then(|epoch| epoch.shards.window()) {
                self.compaction.sample(window.frontier);
            }
            tokio::time::sleep(self.compaction.sample_interval()).await;
        }
    }

    /// Whether the mirror has advanced within this time.
    pub(crate) fn has_advanced_within(&self, period: Duration) -> bool {
        Instant::now().checked_sub(period).is_none_or(|since| self.fanout.has_advanced_since(since))
    }

    /// Reports a mismatch with upstream to the consistency check. The mirror may merely be behind.
    pub(crate) fn report_mismatch(&self, sample: UpstreamSample) {
        self.mismatch.send_replace(Some(sample));
    }

    /// Whether a watch may resume from `after`. False if the revision may predate a recent restore or rebuild.
    pub fn may_resume(&self, after: ResourceVersion) -> bool {
        // A wiped etcd for Events starts again at revision 1, so every new list is below the old revisions. Open watches have
        // had their 410. One that resumes from an old revision that the new etcd has reached fares as it does directly.
        let is_in_new_etcd = || {
            let regressed_from = self.fanout.restored().borrow().up_to;
            self.window().is_some_and(|window| (window.floor..regressed_from).contains(&after))
        };
        !self.is_wrong()
            && (self.fanout.may_resume(after) || (self.kind_facts().has_optional_mirror && is_in_new_etcd()))
    }

    fn set_wrong_history(&self, history: Option<History>) {
        *self.wrong_history.lock() = history;
    }

    /// Whether the content has failed a consistency check, and no later history has replaced it.
    fn is_wrong(&self) -> bool {
        let Some(wrong) = *self.wrong_history.lock() else { return false };
        self.shards().history().is_none_or(|current| current <= wrong)
    }
}
