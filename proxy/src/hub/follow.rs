//! The cursor of one watch. It replays the shards' logs while it is below the hub's floor, and then reads
//! from the hub.
//!
//! A watch has no queue: its cursor advances only when the connection can take more bytes, so a slow watch just lags.
//! One that falls below the floor of the shards' logs gets 410. A watch that resumes replays in the same way, and so do
//! open watches after a failover to another replica.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use tokio::time::Instant;
use weir_core::message::{InterestEvent, LogRequest, ShardReadError};
use weir_core::statement::Progress;
use weir_core::{History, ResourceVersion, SlotSet};
use weir_daemon::backoff::Backoff;

use super::fanout::lease::Lease;
use super::{Coding, End, Read, Run};
use crate::merge::ShardIndex;
use crate::merge::buffer::EventBuffer;
use crate::replay_limit::{ReplayLimits, ReplayPermit};

#[cfg(test)]
mod tests;

/// The initial retry delay when a shard's log or window is unavailable.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
/// The maximum backoff while waiting for all shards to become available.
const MAX_BACKOFF: Duration = Duration::from_millis(320);
/// How long to wait for all shards to become available after a hub has ended.
const RESUME_TIMEOUT: Duration = Duration::from_secs(10);
/// The events per read from the hub, which also has the rest of the last one's revision.
const MAX_EVENTS: usize = 256;

/// A watch's cursor over the events of an interest.
#[derive(Debug)]
pub(crate) struct HubFollower {
    lease: Lease,
    cursor: ResourceVersion,
    /// The history that the cursor belongs to.
    history: Option<History>,
    /// The replay in progress, if any. Boxed to keep idle watches small.
    replay: Option<Box<Replay>>,
    limits: ReplayLimits,
}

/// The result of advancing a follower.
#[derive(Debug)]
pub(crate) enum Next {
    /// The next events.
    Events(Vec<InterestEvent>),
    /// No new events. All events up to this revision have been delivered.
    Nothing(ResourceVersion),
    /// The watch cannot continue.
    Ended(End),
}

/// The result of reading only the hub.
#[derive(Debug)]
pub(crate) enum FromHub {
    /// The next events, encoded, and their number.
    Encoded(Arc<[Bytes]>, usize),
    /// No new events.
    Nothing,
    /// The hub cannot serve this cursor. Call [`HubFollower::advance`].
    Unknown,
}

/// A replay of the shards' logs up to the hub's floor.
#[derive(Debug)]
struct Replay {
    ranges: Vec<ReplayRange>,
    buffer: EventBuffer<()>,
    permit: ReplayPermit,
}

/// The part of a replay on one shard.
#[derive(Debug)]
struct ReplayRange {
    shard: ShardIndex,
    slots: SlotSet,
    progress: Progress,
}

impl HubFollower {
    /// Creates a follower for the events after `after`, a revision of `history`.
    pub(crate) fn new(lease: Lease, after: ResourceVersion, history: Option<History>) -> Self {
        Self { lease, cursor: after, history, replay: None, limits: ReplayLimits::default() }
    }

    /// Makes replays wait for a permit of these limits.
    pub(crate) fn set_replay_limits(&mut self, limits: ReplayLimits) {
        self.limits = limits;
    }

    /// The revision up to which all events have been delivered.
    pub(crate) fn cursor(&self) -> ResourceVersion {
        self.cursor
    }

    /// The lowest revision from which a watch could currently resume.
    pub(crate) fn floor(&self) -> ResourceVersion {
        self.lease.shards().window().map_or(self.cursor, |window| window.floor)
    }

    /// Whether the watch is lagging, and so replays the shards' logs.
    pub(crate) fn is_lagging(&self) -> bool {
        self.replay.is_some()
    }

    /// Whether the mirror is stale, so that the client has to resume elsewhere. [`HubFollower::changed`]
    /// resolves when it becomes so.
    pub(crate) fn is_stale(&self) -> bool {
        self.lease.is_stale()
    }

    /// Whether other watches read the same hub.
    pub(crate) fn shares_hub(&self) -> bool {
        self.lease.is_shared()
    }

    pub(crate) fn has_shard_selector(&self) -> bool {
        self.lease.interest().shard.is_some()
    }

    /// Whether [`Self::advance`] would find neither an event nor the end of the watch.
    pub(crate) fn is_up_to_date(&mut self) -> bool {
        let cursor = self.cursor;
        matches!(self.lease.read(|hub| hub.read(cursor, 1)), Read::Nothing) && !self.is_lagging()
    }

    /// Reads the next events from the hub, calling `encode` unless another watch has already encoded them.
    ///
    /// The cursor advances only by events, which avoids the mirror-wide lock. Call [`Self::advance`] to
    /// advance it to the frontier.
    pub(crate) fn read_hub(
        &mut self,
        coding: Coding,
        encode: impl FnOnce(&[InterestEvent]) -> Arc<[Bytes]>,
    ) -> FromHub {
        let cursor = self.cursor;
        let found = self.lease.read(|hub| {
            hub.run(cursor, MAX_EVENTS, coding).cloned().ok_or_else(|| hub.read(cursor, MAX_EVENTS))
        });
        let run = match found {
            Ok(run) => run,
            Err(Read::Events(events)) => {
                let Some((first, last)) = events.first().zip(events.last()) else { return FromHub::Nothing };
                let run =
                    Run { events: first.rv..=last.rv, count: events.len(), coding, parts: encode(&events) };
                self.lease.share(run.clone());
                run
            }
            Err(Read::Nothing) if !self.is_lagging() => return FromHub::Nothing,
            Err(Read::Nothing | Read::Behind(_) | Read::Ended(_)) => return FromHub::Unknown,
        };
        self.cursor = *run.events.end();
        self.replay = None;
        FromHub::Encoded(run.parts, run.count)
    }

    /// Reads the next events from the hub or the shards' logs. Waits only for shards and a replay permit,
    /// never for new events. Cancel safe.
    pub(crate) async fn advance(&mut self) -> Next {
        let next = self.read_next().await;
        if let Some(replay) = &mut self.replay {
            replay.permit.start_sending();
        }
        next
    }

    async fn read_next(&mut self) -> Next {
        let mut deadline = None;
        loop {
            let frontier = self.lease.frontier();
            let before = self.cursor;
            match self.lease.read(|hub| hub.read(before, MAX_EVENTS)) {
                Read::Events(events) => {
                    self.cursor = events.last().map_or(self.cursor, |event| event.rv);
                    self.replay = None;
                    return Next::Events(events);
                }
                Read::Nothing => {
                    self.cursor = self.cursor.max(frontier);
                    // Discard the replay: its positions may be too old by the time another is needed.
                    self.replay = None;
                    return Next::Nothing(self.cursor);
                }
                Read::Ended(end) => {
                    let deadline = *deadline.get_or_insert_with(|| Instant::now() + RESUME_TIMEOUT);
                    if !self.try_resume(end, deadline).await {
                        return Next::Ended(end);
                    }
                }
                Read::Behind(_) if self.is_stale() => return Next::Nothing(self.cursor),
                Read::Behind(floor) => match self.replay_to(floor).await {
                    Ok(events) if !events.is_empty() => return Next::Events(events),
                    Ok(_) if self.cursor > before => {}
                    Err(ShardReadError::TooOld { .. } | ShardReadError::NotMine) => {
                        return Next::Ended(End::TooOld);
                    }
                    // Retry until a replica catches up, the shard gets a node, or the interest ends.
                    Ok(_) | Err(ShardReadError::NotReached { .. } | ShardReadError::Empty) => {
                        tokio::time::sleep(MIN_BACKOFF).await;
                    }
                },
            }
        }
    }

    /// Whether this watch can continue in a new hub after its hub ended. `TooOld` may have been caused by
    /// another watch's position, while this one has listed since. Shards reload one by one, so this waits
    /// until they have a common window.
    async fn try_resume(&mut self, end: End, deadline: Instant) -> bool {
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        while end == End::TooOld && Instant::now() < deadline && self.history.is_some() {
            // Sleep first: a slightly outdated floor would otherwise cause a busy loop.
            tokio::time::sleep(backoff.next_delay()).await;
            let shards = self.lease.shards();
            let history = shards.history();
            let window = shards.window();
            if history.is_some() && history != self.history {
                return false;
            }
            let Some(window) = window else { continue };
            if self.cursor < window.floor {
                return false;
            }
            self.lease = self.lease.renew();
            self.replay = None;
            return true;
        }
        false
    }

    /// Whether a routine relist is the reason for the `end` that [`Self::advance`] has returned.
    pub(crate) async fn is_routine(&self, end: End) -> bool {
        let Some((relists, history)) = self.lease.relists().zip(self.history) else { return false };
        Box::pin(relists.explain(end, history, self.cursor)).await
    }

    /// Waits until there may be new events.
    pub(crate) async fn changed(&mut self) {
        poll_fn(|context| self.poll_changed(context)).await;
    }

    /// Ready when there may be new events.
    pub(crate) fn poll_changed(&mut self, context: &Context<'_>) -> Poll<()> {
        self.lease.poll_changed(context)
    }

    /// Waits for a permit to replay from the cursor.
    async fn start_replay(&self) -> Box<Replay> {
        let wanted = self.lease.interest().slots();
        let shards = self.lease.shards();
        let ranges = shards.slots().iter().enumerate().map(|(shard, slots)| ReplayRange {
            shard: ShardIndex(shard),
            slots: slots.intersection(&wanted),
            progress: Progress::starting_at(self.cursor),
        });
        let ranges: Vec<_> = ranges.filter(|range| !range.slots.is_empty()).collect();
        let permit = self.limits.permit(ranges.len()).await;
        Box::new(Replay { ranges, buffer: EventBuffer::default(), permit })
    }

    /// Replays one step towards `floor`, and returns the events up to the revision that all ranges have
    /// reached.
    async fn replay_to(&mut self, floor: ResourceVersion) -> Result<Vec<InterestEvent>, ShardReadError> {
        let interest = self.lease.interest().clone();
        let history = self.history.ok_or(ShardReadError::Empty)?;
        let shards = self.lease.shards().clone();
        let cursor = self.cursor;
        // A watch that has to queue again keeps no copies meanwhile.
        self.replay.take_if(|replay| !replay.permit.resume());
        if self.replay.is_none() {
            self.replay = Some(self.start_replay().await);
        }
        let replay = self.replay.as_mut().ok_or(ShardReadError::Empty)?;
        let behind = replay.ranges.iter_mut().filter(|range| {
            let position = range.progress.position();
            position < floor && position <= cursor
        });
        let requests = behind.map(|ReplayRange { shard, slots, progress }| {
            let after = progress.position();
            let interest = interest.clone();
            let request = LogRequest { history, interest, slots: *slots, after, to: floor };
            let shards = &shards;
            async move { Ok::<_, ShardReadError>((progress, shards.log(*shard, &request).await?)) }
        });
        for (progress, statement) in try_join_all(requests).await? {
            if let Ok(events) = progress.take(statement) {
                events.for_each(|event| replay.buffer.insert(event, ()));
            }
        }
        let reached = replay.ranges.iter().map(|range| range.progress.position()).min().unwrap_or(floor);
        let events = replay.buffer.take_up_to(reached).map(|(event, ())| event).collect();
        self.cursor = self.cursor.max(reached);
        Ok(events)
    }
}
