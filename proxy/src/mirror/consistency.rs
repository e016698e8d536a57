//! The consistency check: compares a mirror with an upstream list at the same revision.
//!
//! Nothing else reveals a lost event, or a changed custom resource default, which alters bytes but not the
//! resourceVersion. A difference counts only at the list's own revision; before that, the missing events may
//! be in flight. An inconsistent mirror is dropped entirely, as after a restore, because clients hold
//! revisions past events that they never received and must not resume from them.
//!
//! Proxies run the check, because they can read the objects of all shards, whereas a feed only hands objects
//! on. Other bytes of built-in objects are no fault of the mirror, so `defaults` handles them apart.
//!
//! A plain relist cannot replace the new history. The new list may have the same revision as the wrong
//! content, so nothing would tell the two apart, and a client that has missed an event could resume at
//! another replica. Nor is a resumed watch passed through, since the apiserver would continue from the
//! client's revision, which is past the missed event. The client gets 410, and lists again.

pub(crate) mod counts;
pub(super) mod defaults;
mod sampling;
pub(super) mod suspension;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{error, warn};
use weir_core::interest::{Interest, MAX_COMPARED_SCOPE, Scope};
use weir_core::{History, ResourceVersion, Slot};
use weir_daemon::Retried;
use weir_shard_node::{Detail, Differences, ScopeContent};

use self::counts::CheckCounts;
use self::suspension::Suspension;
use super::Mirror;
use crate::peers::feeds::CHECK_TIMEOUT;

/// The interval of periodic checks. A feed makes a check of its own after each break in contact.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(3_600);
/// The delay before a check that failed or found a difference is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(300);
/// The minimum delay before a check that a mismatch triggers. On a busy mirror, every other comparison
/// reports one.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The polling interval while nodes drop an invalidated history.
const REBUILD_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Upstream's content of a scope, which the mirror may not match.
#[derive(Clone, Debug)]
pub(crate) struct UpstreamSample {
    /// The mirror's history before the probe was sent.
    pub(crate) history: History,
    /// The compared scope.
    pub(crate) scope: Scope,
    /// Upstream's response.
    pub(crate) held: Arc<ScopeContent>,
    /// The wider scope that was probed, if any. It is checked too, because this mismatch replaced those of
    /// other reads that shared the probe.
    pub(crate) within: Option<Scope>,
}

/// The result of a check, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CheckResult {
    Equal,
    Unknown,
    Different,
}

/// The consistency checker of one mirror.
pub(super) struct ConsistencyChecker<'a> {
    mirror: Arc<Mirror>,
    mismatches: watch::Receiver<Option<UpstreamSample>>,
    interval: Duration,
    counts: CheckCounts,
    suspension: Suspension<'a>,
    /// The time from which the next periodic check is due.
    next_check: Instant,
}

/// Counts the objects in `part` that differ between upstream's `content` and the mirror at `at`. `None` if the
/// mirror cannot serve that revision. With a `slot`, only that slot is read.
pub(crate) async fn count_differing(
    mirror: &Mirror,
    part: &Arc<Interest>,
    slot: Option<Slot>,
    at: ResourceVersion,
    content: &ScopeContent,
) -> Option<usize> {
    let mut snapshot = mirror.shards().snapshot_in(part, at, slot).await.ok()?;
    let mut differences = Differences::of(content)?;
    let mut left = MAX_COMPARED_SCOPE.max(content.entries().len()) + 1;
    // One batch at a time, since objects from shard nodes take memory.
    while left > 0 {
        let objects = snapshot.next_batch().await.ok()?;
        objects.iter().take(left).for_each(|object| differences.add(object));
        left = if objects.is_empty() { 0 } else { left.saturating_sub(objects.len()) };
    }
    Some(differences.count())
}

/// An interest in all objects of a scope.
pub(crate) fn everything_in(scope: Scope) -> Arc<Interest> {
    Arc::new(Interest::all_of(scope))
}

impl<'a> ConsistencyChecker<'a> {
    pub(super) fn new(
        mirror: Arc<Mirror>,
        interval: Duration,
        counts: CheckCounts,
        suspension: Suspension<'a>,
    ) -> Self {
        Self {
            mismatches: mirror.mismatch.subscribe(),
            mirror,
            interval,
            counts,
            suspension,
            next_check: after_about(interval),
        }
    }

    /// Checks periodically and on reported mismatches. Runs until dropped.
    pub(super) async fn run(mut self) {
        let mut not_before = Instant::now();
        let mut next_round = self.next_round();
        loop {
            tokio::select! {
                biased;
                () = sleep_until(next_round) => {
                    self.invalidate_old_histories().await;
                    if self.next_check <= Instant::now() {
                        self.check_periodically().await;
                        not_before = Instant::now() + MIN_CHECK_INTERVAL;
                    }
                    next_round = self.next_round();
                }
                sample = next_mismatch(&mut self.mismatches, not_before), if !self.suspension.is_active() => {
                    let Some(sample) = sample else { continue };
                    self.check(&sample).await;
                    if let Some(wider) = self.widen(sample).await {
                        self.check(&wider).await;
                    }
                    not_before = Instant::now() + MIN_CHECK_INTERVAL;
                    next_round = next_round.min(self.next_check);
                }
            }
        }
    }

    /// Checks the whole mirror. Only a result lets the next check wait for the full interval.
    async fn check_periodically(&mut self) {
        self.next_check = after_about(self.interval);
        let sample = self.sample().await;
        let is_whole = sample.as_ref().is_some_and(|sample| sample.scope == Scope::default());
        let mut result = if is_whole { CheckResult::Equal } else { self.compare_whole_mirror().await };
        if let Some(sample) = sample {
            result = result.max(self.check(&sample).await);
        }
        match result {
            CheckResult::Equal => {
                Retried::Comparison.succeeded(&self.mirror.spec().id);
                self.suspension.on_success();
            }
            // etcd has compacted the position of a quiet mirror of Events, which lists again at its watch's renewal.
            CheckResult::Unknown if !self.mirror.kind_facts().has_watch_cache => {}
            CheckResult::Unknown => {
                let error = std::io::Error::other("the periodic check has no result");
                Retried::Comparison.failed_with_delay(&self.mirror.spec().id, &error, RETRY_INTERVAL);
                self.retry_soon();
            }
            CheckResult::Different => {}
        }
    }

    async fn widen(&self, UpstreamSample { history, within, .. }: UpstreamSample) -> Option<UpstreamSample> {
        let scope = within.filter(|_| self.mirror.shards().history() == Some(history))?;
        let held = self.mirror.feed().scope(scope.clone(), Detail::Metadata).await?;
        Some(UpstreamSample { history, scope, held, within: None })
    }

    /// The time to look for old histories and for a due check. Looking costs upstream nothing.
    fn next_round(&self) -> Instant {
        self.next_check.min(Instant::now() + RETRY_INTERVAL)
    }

    fn retry_soon(&mut self) {
        self.next_check = self.next_check.min(after_about(RETRY_INTERVAL));
    }

    async fn check(&mut self, sample: &UpstreamSample) -> CheckResult {
        let Some(differing) = self.compare(sample).await else { return CheckResult::Unknown };
        self.record(sample.history, sample.held.revision(), differing).await
    }

    /// Checks a mirror that is too large for one response. The feed compares checksums, so the count that is logged is
    /// of replicas.
    async fn compare_whole_mirror(&mut self) -> CheckResult {
        let comparison = self.mirror.feed().compare().await;
        let history = self.mirror.shards().history();
        let Some(comparison) = comparison.filter(|comparison| history == Some(comparison.history)) else {
            return CheckResult::Unknown;
        };
        self.record(comparison.history, comparison.revision, comparison.differing_replicas).await
    }

    /// Counts a result. A mirror that differs stops serving at once, and is rebuilt.
    async fn record(&mut self, history: History, at: ResourceVersion, differing: usize) -> CheckResult {
        self.counts.checks.inc();
        if differing == 0 {
            return CheckResult::Equal;
        }
        self.mirror.set_wrong_history(Some(history));
        self.counts.failures.inc();
        let resource = &self.mirror.spec().id.resource;
        if let Some(delay) = self.suspension.on_failure() {
            error!(%resource, %at, differing, ?delay, "mirror differs from upstream again; passing its reads through");
            self.next_check = Instant::now() + delay;
        } else {
            warn!(%resource, %at, differing, "mirror differs from upstream, rebuilding it");
            self.retry_soon();
        }
        self.rebuild(history).await;
        self.mirror.set_wrong_history(None);
        CheckResult::Different
    }

    /// Compares at the mirror's current revision, where equality suffices, and otherwise at upstream's.
    /// Returns the number of differing objects; `None` if the mirror lacks that revision or its history changed.
    async fn compare(&self, sample: &UpstreamSample) -> Option<usize> {
        let UpstreamSample { history, scope, held: content, within: _ } = sample;
        let mirror = &*self.mirror;
        let at = content.revision();
        let part = everything_in(scope.clone());
        if let Some(newest) = mirror.newest().filter(|newest| *newest < at)
            && count_differing(mirror, &part, None, newest, content).await == Some(0)
        {
            return Some(0);
        }
        let catch_up = async {
            // Ignore a failed probe: the mirror may still reach the revision.
            let _ = mirror.feed().newest(true).await;
            mirror.reached(at).await;
        };
        timeout(CHECK_TIMEOUT, catch_up).await.ok()?;
        let differing = count_differing(mirror, &part, None, at, content).await;
        differing.filter(|_| mirror.shards().history() == Some(*history))
    }

    /// Invalidates `history` on all feeds until no node holds it. Retries because a node's feed may be
    /// missing or unreachable.
    async fn rebuild(&self, history: History) {
        let mut polls = tokio::time::interval(REBUILD_POLL_INTERVAL);
        loop {
            polls.tick().await;
            if self.mirror.shards().oldest_history() > Some(history) {
                Retried::Comparison.succeeded(&self.mirror.spec().id);
                return;
            }
            let error = std::io::Error::other("the mirror has not been rebuilt");
            Retried::Comparison.failed(&self.mirror.spec().id, &error);
            self.mirror.feed().invalidate(history).await;
        }
    }

    /// Repeats the invalidation if some nodes still hold an old history, since they cannot serve.
    async fn invalidate_old_histories(&self) {
        let shards = self.mirror.shards();
        let (Some(history), Some(oldest)) = (shards.history(), shards.oldest_history()) else { return };
        if oldest < history {
            self.mirror.feed().invalidate(History::new(history.get().saturating_sub(1))).await;
        }
    }
}

/// A time about `delay` from now, jittered to spread mirrors and proxies.
fn after_about(delay: Duration) -> Instant {
    Instant::now() + delay.mul_f64(rand::random_range(0.75..1.25))
}

/// Waits until `not_before`, then for the next mismatch. A newer mismatch supersedes a pending one.
async fn next_mismatch(
    mismatches: &mut watch::Receiver<Option<UpstreamSample>>,
    not_before: Instant,
) -> Option<UpstreamSample> {
    sleep_until(not_before).await;
    // The sender lives in the mirror that is checked, so the channel cannot close.
    let _ = mismatches.changed().await;
    mismatches.borrow_and_update().clone()
}
