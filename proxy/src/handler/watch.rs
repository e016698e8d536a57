//! Plans a watch: its start revision and initial events.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use tokio::time::Instant;
use weir_core::interest::{Interest, Scope};
use weir_core::options::{Freshness, ListOptions, WatchIntent, WatchTimeout};
use weir_core::{ResourceVersion, Status};

use super::buffers::open_reserved;
use crate::drain::Drain;
use crate::flow_control::fallback::FallbackPermit;
use crate::flow_control::{Rejection, RequestGuard};
use crate::freshness::upstream_list::UpstreamListSource;
use crate::freshness::{self, Fresh, NotFresh, ProofFallback, Proved};
use crate::hub::follow::HubFollower;
use crate::mirror::Mirror;
use crate::mirror::epoch::Epoch;
use crate::mirror::proofs::Proof;
use crate::pass::Pass;
use crate::response::initial::InitialEvents;
use crate::response::watch::{EventEncoder, WatchPlan};
use crate::shards::item::Transfer;

/// The minimum duration of a watch without `timeoutSeconds`. The maximum is twice that.
const MIN_DEFAULT_TIMEOUT: Duration = Duration::from_secs(1_800);

/// The outcome of starting a watch.
pub(crate) enum WatchOutcome {
    /// Serve from the mirror. Includes the freshness proof if one was required.
    Served(Box<WatchPlan>, Option<Proof>),
    /// The timeout has already expired.
    Over,
    /// Pass the request through.
    Pass(Pass),
    /// The proof is late, and a limit keeps the initial events from being read upstream.
    Rejected(Rejection),
    /// Send this error as a watch event, where clients expect it, and end the stream.
    Failed(Status),
}

/// A watch request against a mirror.
#[derive(Debug)]
pub(crate) struct WatchRequest<'a> {
    /// The mirror to watch.
    pub(crate) mirror: &'a Mirror,
    /// The scope and selectors.
    pub(crate) interest: &'a Arc<Interest>,
    /// The request's options.
    pub(crate) options: &'a ListOptions,
    /// Ends the watch at shutdown.
    pub(crate) drain: &'a Drain,
}

impl WatchRequest<'_> {
    /// Starts the watch. `fallback` applies if the mirror cannot prove freshness in time.
    pub(super) async fn start(
        &self,
        fallback: ProofFallback,
        transfer: Transfer,
        guard: &RequestGuard,
    ) -> Result<WatchOutcome, Status> {
        let intent = self.options.watch_intent()?;
        let Some(timeout) = self.timeout() else { return Ok(WatchOutcome::Over) };
        if self.has_unknown_columns() {
            return Ok(WatchOutcome::Pass(Pass::Table));
        }
        let has_initial_events = matches!(intent, WatchIntent::State { .. });
        let has_end_bookmark = matches!(intent, WatchIntent::State { has_end_bookmark: true, .. });
        let Proved { epoch, fresh: at } = match self.resolve_start(intent, fallback).await {
            Ok(proved) => proved,
            Err(outcome) => return Ok(outcome),
        };
        // Open the hub before reading the snapshot, so that later events are already being delivered.
        let Some(follower) = self.follow(&epoch, at.label) else {
            return Ok(WatchOutcome::Pass(Pass::Loading));
        };
        let shards = epoch.shards.with_transfer(transfer);
        let initial = match has_initial_events {
            true => {
                match open_reserved(guard, || shards.snapshot_in(self.interest, at.content, at.slot)).await {
                    Ok(mut snapshot) => {
                        snapshot.retry_reads();
                        Some(snapshot.into())
                    }
                    Err(_) => return Ok(WatchOutcome::Pass(Pass::Loading)),
                }
            }
            false => None,
        };
        let plan = self.plan(initial, has_end_bookmark, follower, timeout);
        Ok(WatchOutcome::Served(Box::new(plan), at.proof))
    }

    /// Whether it is a watch of a Table that only upstream can print.
    pub(super) fn has_unknown_columns(&self) -> bool {
        self.mirror.spec().id.representation.has_columns()
            && self.mirror.facts().is_none_or(|facts| facts.has_unknown_list_fields)
    }

    /// Waits until it is known what a watch from below the mirror's first list has missed. `None` at once for any
    /// other watch. The caller sets the timeout.
    pub(super) async fn learn_gap(&self) -> Option<()> {
        let Ok(WatchIntent::After(after)) = self.options.watch_intent() else { return None };
        let epoch = self.mirror.epoch()?;
        let gap = self.mirror.gap_below(&epoch, epoch.shards.window()?.floor)?;
        gap.learn(&self.interest.scope, after).await;
        Some(())
    }

    /// The state at which the watch starts. Events after its `label` are sent.
    async fn resolve_start(
        &self,
        intent: WatchIntent,
        fallback: ProofFallback,
    ) -> Result<Proved, WatchOutcome> {
        let freshness = match intent {
            WatchIntent::After(after) => return resume(self.mirror, &self.interest.scope, after).await,
            WatchIntent::State { freshness, .. } | WatchIntent::Changes { freshness } => freshness,
        };
        let fresh = freshness::prove(self.mirror, &self.interest.scope, freshness, fallback).await;
        fresh.map_err(|not_fresh| match not_fresh {
            NotFresh::Pass(pass) => WatchOutcome::Pass(pass),
            NotFresh::Refuse(status) => WatchOutcome::Failed(*status),
        })
    }

    /// Starts the watch from an upstream list and continues it in the mirror, for when freshness was not
    /// proved. `None` if the watch resumes from a revision, the list fails or the mirror's history changes.
    pub(crate) async fn start_from_upstream(
        &self,
        source: UpstreamListSource,
        permit: FallbackPermit,
    ) -> Result<Option<WatchOutcome>, Status> {
        let intent = self.options.watch_intent()?;
        let Some(timeout) = self.timeout() else { return Ok(Some(WatchOutcome::Over)) };
        let (freshness, limit, has_end_bookmark) = match intent {
            WatchIntent::State { freshness, has_end_bookmark } => (freshness, None, has_end_bookmark),
            WatchIntent::Changes { freshness } => (freshness, Some(1), false),
            WatchIntent::After(_) => return Ok(None),
        };
        let Some(epoch) = self.mirror.epoch() else { return Ok(None) };
        let list = match source.open(limit, permit).await {
            Ok(list) => list,
            Err(error) => {
                tracing::debug!(error, "cannot list a watch's initial events upstream");
                return Ok(None);
            }
        };
        if matches!(freshness, Freshness::NotOlderThan(wanted) if list.at() < wanted) {
            return Ok(None);
        }
        let Some(follower) = self.follow(&epoch, list.at()) else { return Ok(None) };
        epoch.record_proved(list.at());
        let initial = limit.is_none().then(|| InitialEvents::Upstream(Box::new(list)));
        let plan = self.plan(initial, has_end_bookmark, follower, timeout);
        Ok(Some(WatchOutcome::Served(Box::new(plan), Some(Proof::List))))
    }

    /// Follows the hub from `after`. `None` if the epoch has ended; a later restore ends the hub.
    fn follow(&self, epoch: &Epoch, after: ResourceVersion) -> Option<HubFollower> {
        let lease = self.mirror.fanout().follow(self.interest);
        Some(HubFollower::new(lease, after, Some(epoch.shards.history()?)))
    }

    /// The watch's duration. `None` if the timeout has already expired.
    fn timeout(&self) -> Option<Duration> {
        match WatchTimeout::of(self.options.timeout_seconds) {
            WatchTimeout::Over => None,
            WatchTimeout::Unset => Some(MIN_DEFAULT_TIMEOUT.mul_f64(rand::rng().random_range(1.0..2.0))),
            WatchTimeout::After(timeout) => Some(timeout),
        }
    }

    fn plan(
        &self,
        initial: Option<InitialEvents>,
        has_end_bookmark: bool,
        follower: HubFollower,
        timeout: Duration,
    ) -> WatchPlan {
        let spec = self.mirror.spec();
        let facts = self.mirror.facts();
        let frames = match &facts {
            Some(facts) if spec.id.representation.has_columns() => EventEncoder::for_table(facts),
            Some(_) | None => EventEncoder::new(spec),
        };
        let facts = facts.filter(|_| self.options.allow_watch_bookmarks);
        let now = Instant::now();
        WatchPlan {
            frames,
            initial,
            has_end_bookmark,
            follower,
            bookmarks: facts.map(|facts| facts.bookmark.clone()),
            // Treat a timeout that overflows the clock as unset.
            deadline: now.checked_add(timeout).unwrap_or(now + 2 * MIN_DEFAULT_TIMEOUT),
            drain_deadline: self.drain.deadline(),
        }
    }
}

/// Resumes a watch from a revision. A revision beyond the mirror's is valid if upstream has reached it, since
/// it may come from a list of another resource. If upstream has not, its history was rolled back.
async fn resume(mirror: &Mirror, scope: &Scope, after: ResourceVersion) -> Result<Proved, WatchOutcome> {
    let epoch = mirror.epoch().ok_or(WatchOutcome::Pass(Pass::Loading))?;
    let window = epoch.shards.window().ok_or(WatchOutcome::Pass(Pass::Loading))?;
    // Without a watch cache the revision goes to etcd, whose revisions are signed. Upstream words the error of an overflow.
    if !mirror.kind_facts().has_watch_cache && after >= ResourceVersion::new(i64::MAX.unsigned_abs()) {
        return Err(WatchOutcome::Pass(Pass::NotReached));
    }
    if !mirror.may_resume(after) {
        // Upstream would accept this revision and skip events that the client never received.
        return Err(WatchOutcome::Failed(Status::watch_too_old(after, window.floor)));
    }
    if after < window.floor {
        return match mirror.gap_below(&epoch, window.floor) {
            Some(gap) if gap.is_unchanged(scope, after) => {
                Ok(Proved { epoch, fresh: Fresh::at(window.floor) })
            }
            Some(_) | None => Err(WatchOutcome::Pass(Pass::TooOld)),
        };
    }
    if after > window.frontier {
        match freshness::is_reached_upstream(mirror, after).await {
            Some(true) => {}
            Some(false) => return Err(WatchOutcome::Failed(Status::watch_too_old(after, window.floor))),
            None => return Err(WatchOutcome::Pass(Pass::NotReached)),
        }
    }
    Ok(Proved { epoch, fresh: Fresh::at(after) })
}
