//! Plans a watch: its start revision and initial events.

use std::sync::Arc;
use std::time::Duration;

use rand::Rng;
use tokio::time::Instant;
use weir_core::interest::Interest;
use weir_core::options::{ListOptions, WatchIntent, WatchTimeout};
use weir_core::{ResourceVersion, Status};

use crate::drain::Drain;
use crate::flow_control::fallback::Place;
use crate::freshness::prefetch::Ahead;
use crate::freshness::upstream_list::PageSource;
use crate::freshness::{self, Fresh, NotFresh, Otherwise};
use crate::hub::follow::HubFollower;
use crate::mirror::Mirror;
use crate::mirror::proofs::Proof;
use crate::passthrough::PassReason;
use crate::response::initial::Initial;
use crate::response::watch::{Frames, WatchPlan};

/// The minimum duration of a watch without `timeoutSeconds`. The maximum is twice that.
const SHORTEST: Duration = Duration::from_secs(1_800);

/// The outcome of starting a watch.
pub enum Watched {
    /// Serve from the mirror. Includes the freshness proof if one was required.
    Answer(Box<WatchPlan>, Option<Proof>),
    /// The timeout has already expired.
    Over,
    /// Pass the request through.
    Pass(PassReason),
    /// Send this error as a watch event, where clients expect it, and end the stream.
    Failed(Status),
}

/// The start of a watch.
struct Beginning {
    /// The start state. Events after its `label` are sent.
    at: Fresh,
    shows_state: bool,
    has_end_bookmark: bool,
}

/// A watch request against a mirror.
#[derive(Debug)]
pub struct Watching<'a> {
    /// The mirror to watch.
    pub mirror: &'a Mirror,
    /// The scope and selectors.
    pub interest: &'a Arc<Interest>,
    /// The request's options.
    pub options: &'a ListOptions,
    /// The prefetched freshness proof, if any.
    pub ahead: &'a Ahead,
    /// Ends the watch at shutdown.
    pub drain: &'a Drain,
}

// === impl Watching ===

impl Watching<'_> {
    /// Starts the watch. `otherwise` is the fallback if the mirror cannot prove freshness in time.
    pub async fn answer(&self, otherwise: Otherwise) -> Result<Watched, Status> {
        let intent = self.options.watch_intent()?;
        let Some(length) = self.length() else { return Ok(Watched::Over) };
        let history = self.mirror.shards().history();
        let Beginning { at, shows_state, has_end_bookmark } = match self.begin(intent, otherwise).await {
            Ok(beginning) => beginning,
            Err(other) => return Ok(other),
        };
        // Open the hub before reading the snapshot, so that later events are already being delivered.
        let lease = self.mirror.fanout().follow(self.interest);
        if history.is_none() || self.mirror.shards().history() != history {
            return Ok(Watched::Pass(PassReason::Loading));
        }
        let initial = match shows_state {
            true => match self.mirror.shards().snapshot_in(self.interest, at.content, at.slot).await {
                Ok(snapshot) => Some(snapshot.into()),
                Err(_) => return Ok(Watched::Pass(PassReason::Loading)),
            },
            false => None,
        };
        let follower = HubFollower::new(lease, at.label, history);
        let plan = self.plan((initial, has_end_bookmark), follower, length);
        Ok(Watched::Answer(Box::new(plan), at.proof))
    }

    async fn begin(&self, intent: WatchIntent, otherwise: Otherwise) -> Result<Beginning, Watched> {
        let (freshness, shows_state, has_end_bookmark) = match intent {
            WatchIntent::After(after) => return resume(self.mirror, after).await,
            WatchIntent::State { freshness, has_end_bookmark } => (freshness, true, has_end_bookmark),
            WatchIntent::Changes { freshness } => (freshness, false, false),
        };
        let what = (self.mirror, &self.interest.scope);
        let fresh = self.ahead.reach(what, freshness, otherwise).await;
        let at = fresh.map_err(|not_fresh| match not_fresh {
            NotFresh::Pass(why) => Watched::Pass(why),
            NotFresh::Refuse(status) => Watched::Failed(*status),
        })?;
        Ok(Beginning { at, shows_state, has_end_bookmark })
    }

    /// Starts the watch from an upstream list and continues it in the mirror, for when freshness was not
    /// proved. `None` if the watch resumes from a revision, the list fails or the mirror's history changes.
    pub async fn answer_after(&self, source: PageSource, place: Place) -> Result<Option<Watched>, Status> {
        let intent = self.options.watch_intent()?;
        let Some(length) = self.length() else { return Ok(Some(Watched::Over)) };
        let (limit, has_end_bookmark) = match intent {
            WatchIntent::State { has_end_bookmark, .. } => (None, has_end_bookmark),
            WatchIntent::Changes { .. } => (Some(1), false),
            WatchIntent::After(_) => return Ok(None),
        };
        let history = self.mirror.shards().history();
        let pages = match source.open(limit, place).await {
            Ok(pages) => pages,
            Err(error) => {
                tracing::debug!(error, "no state for a watch");
                return Ok(None);
            }
        };
        let lease = self.mirror.fanout().follow(self.interest);
        if history.is_none() || self.mirror.shards().history() != history {
            return Ok(None);
        }
        self.mirror.record_proved(pages.at());
        let follower = HubFollower::new(lease, pages.at(), history);
        let initial = limit.is_none().then(|| Initial::Upstream(Box::new(pages)));
        let plan = self.plan((initial, has_end_bookmark), follower, length);
        Ok(Some(Watched::Answer(Box::new(plan), Some(Proof::List))))
    }

    /// The watch's duration. `None` if the timeout has already expired.
    fn length(&self) -> Option<Duration> {
        match WatchTimeout::of(self.options.timeout_seconds) {
            WatchTimeout::Over => None,
            WatchTimeout::Unset => Some(SHORTEST.mul_f64(rand::rng().random_range(1.0..2.0))),
            WatchTimeout::After(length) => Some(length),
        }
    }

    fn plan(
        &self,
        (initial, has_end_bookmark): (Option<Initial>, bool),
        follower: HubFollower,
        length: Duration,
    ) -> WatchPlan {
        let facts = self.mirror.facts();
        let now = Instant::now();
        WatchPlan {
            frames: Frames::new(self.mirror.spec()),
            initial,
            has_end_bookmark,
            follower,
            bookmarks: facts
                .filter(|_| self.options.allow_watch_bookmarks)
                .map(|facts| facts.bookmark.clone()),
            // Treat a timeout that overflows the clock as unset.
            deadline: now.checked_add(length).unwrap_or(now + 2 * SHORTEST),
            turn: self.drain.deadline(),
        }
    }
}

/// Resumes a watch from a revision. A revision beyond the mirror's is valid if upstream has reached it, since
/// it may come from a list of another resource. If upstream has not, its history was rolled back.
async fn resume(mirror: &Mirror, after: ResourceVersion) -> Result<Beginning, Watched> {
    let window = mirror.window().ok_or(Watched::Pass(PassReason::Loading))?;
    if !mirror.may_resume(after) {
        // Upstream would accept this revision and skip events that the client never received.
        return Err(Watched::Failed(Status::watch_too_old(after, window.floor)));
    }
    if after < window.floor {
        return Err(Watched::Pass(PassReason::TooOld));
    }
    if after > window.frontier {
        match freshness::is_reached_upstream(mirror, after).await {
            Some(true) => {}
            Some(false) => return Err(Watched::Failed(Status::watch_too_old(after, window.floor))),
            None => return Err(Watched::Pass(PassReason::NotReached)),
        }
    }
    Ok(Beginning { at: Fresh::at(after), shows_state: false, has_end_bookmark: false })
}
