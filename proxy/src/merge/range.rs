//! The state machine of one range, the part of an interest on one shard.
//!
//! A range registers for live events first. The node responds with the registration's start revision (`at`).
//! The gap before it is fetched from the node's log, while live events are held as one interval.
//!
//! The node's mirror-wide frontier applies to a range only once it is live and has reached `at`. Applying it
//! earlier would cover events that were never fetched.

use std::collections::BTreeMap;

use weir_core::message::{Credit, InterestEvent, OpenId};
use weir_core::statement::{Progress, SourceId, Statement};
use weir_core::{ResourceVersion, SlotSet};

use super::NodeIndex;

/// The placeholder source of statements that the proxy builds from live events.
const LOCAL_SOURCE: SourceId = SourceId(0);

/// The part of an interest on one shard.
#[derive(Debug)]
pub(super) struct Range {
    slots: SlotSet,
    /// The assigned node, if any.
    node: Option<NodeIndex>,
    /// Nodes whose log did not reach back to the recorded position. They are eligible again once it advances.
    refused: BTreeMap<NodeIndex, ResourceVersion>,
    progress: Progress,
    phase: Phase,
    /// The node with a log request in flight.
    fetching_from: Option<NodeIndex>,
    /// This range's events in the merge's buffer, from any source.
    buffered: usize,
    /// Credit of the current registration that has been freed but not yet returned.
    freed_credit: u32,
    /// The revision of the current registration's last new event. Its further events are new too.
    receiving: Option<ResourceVersion>,
}

/// The state of a range's registration.
#[derive(Debug)]
enum Phase {
    /// Not registered.
    Unregistered,
    /// Registering.
    Registering(OpenId),
    /// Registered at `at`, and fetching the log up to it.
    Backfilling { open: OpenId, at: ResourceVersion, pending: Vec<InterestEvent> },
    /// The node ended the registration at `until` while the log up to `at` was still being fetched.
    Leaving { at: ResourceVersion, until: ResourceVersion, pending: Vec<InterestEvent> },
    /// Registered, with all earlier events received.
    Live(OpenId),
}

impl Range {
    pub(super) fn new(slots: SlotSet, after: ResourceVersion) -> Self {
        let progress = Progress::starting_at(after);
        Self {
            slots,
            node: None,
            refused: BTreeMap::new(),
            progress,
            phase: Phase::Unregistered,
            fetching_from: None,
            buffered: 0,
            freed_credit: 0,
            receiving: None,
        }
    }

    pub(super) fn slots(&self) -> SlotSet {
        self.slots
    }

    /// The assigned node, if any.
    pub(super) fn node(&self) -> Option<NodeIndex> {
        self.node
    }

    /// Assigns a node. Any previous registration must have ended.
    pub(super) fn follow(&mut self, node: NodeIndex) {
        self.node = Some(node);
    }

    /// Records that `node` cannot serve the current position.
    pub(super) fn refuse(&mut self, node: NodeIndex) {
        self.refused.insert(node, self.progress.position());
    }

    /// Clears a node's refusal, since it may reconnect with more log.
    pub(super) fn clear_refusal(&mut self, node: NodeIndex) {
        self.refused.remove(&node);
    }

    /// Whether `node` is eligible: it has not refused the current position.
    pub(super) fn is_eligible(&self, node: NodeIndex) -> bool {
        self.refused.get(&node).is_none_or(|position| *position < self.progress.position())
    }

    /// The current registration, if any.
    pub(super) fn registration(&self) -> Option<OpenId> {
        match &self.phase {
            Phase::Registering(open) | Phase::Backfilling { open, .. } | Phase::Live(open) => Some(*open),
            Phase::Unregistered | Phase::Leaving { .. } => None,
        }
    }

    /// Whether the range is registered and has all earlier events.
    pub(super) fn is_live(&self) -> bool {
        matches!(self.phase, Phase::Live(_))
    }

    /// The revision up to which the range is complete, given its node's mirror-wide frontier `node_frontier`.
    pub(super) fn position(&self, node_frontier: ResourceVersion) -> ResourceVersion {
        let position = self.progress.position();
        match &self.phase {
            Phase::Live(_) => position.max(node_frontier),
            Phase::Unregistered
            | Phase::Registering(_)
            | Phase::Backfilling { .. }
            | Phase::Leaving { .. } => position,
        }
    }

    /// Whether to register now: the range is unregistered and buffers at most half of the credit.
    pub(super) fn wants_registration(&self, credit: Credit) -> bool {
        matches!(self.phase, Phase::Unregistered) && self.buffered * 2 <= credit.0 as usize
    }

    pub(super) fn on_registering(&mut self, open: OpenId) {
        self.phase = Phase::Registering(open);
        self.freed_credit = 0;
        self.receiving = None;
    }

    /// Handles the confirmation that the registration starts at `at`.
    pub(super) fn on_live(&mut self, at: ResourceVersion) {
        if let Phase::Registering(open) = self.phase {
            let has_no_gap = self.progress.position() >= at;
            self.phase = if has_no_gap {
                Phase::Live(open)
            } else {
                Phase::Backfilling { open, at, pending: Vec::new() }
            };
        }
    }

    /// Handles the node ending the registration after sending all events up to `until`.
    pub(super) fn on_left(&mut self, until: ResourceVersion) {
        match std::mem::replace(&mut self.phase, Phase::Unregistered) {
            Phase::Live(_) => drop(self.apply(self.progress.position(), until, Vec::new())),
            Phase::Backfilling { at, pending, .. } => {
                self.phase = Phase::Leaving { at, until: until.max(at), pending };
            }
            Phase::Unregistered | Phase::Registering(_) | Phase::Leaving { .. } => {}
        }
    }

    /// Handles a registration ended by a relist. If the range is ahead of `node_frontier`, resets
    /// it to register there again and returns true. Otherwise changes nothing.
    pub(super) fn on_ended(&mut self, node_frontier: ResourceVersion) -> bool {
        let is_ahead = self.progress.position() > node_frontier;
        if is_ahead {
            self.phase = Phase::Unregistered;
        }
        is_ahead
    }

    /// Unassigns the node, which had reached `node_frontier`. The position and buffered events are kept; held
    /// live events are dropped and fetched again.
    pub(super) fn on_lost(&mut self, node_frontier: ResourceVersion) {
        let reached = self.position(node_frontier);
        self.phase = Phase::Unregistered;
        self.node = None;
        self.fetching_from = None;
        self.apply(self.progress.position(), reached, Vec::new());
    }

    /// Handles a live event. Returns it if it is new and the range is live, and holds it while the log is
    /// being fetched.
    pub(super) fn on_event(&mut self, from: OpenId, event: InterestEvent) -> Option<InterestEvent> {
        match &mut self.phase {
            Phase::Live(open) if *open == from && self.receiving == Some(event.rv) => Some(event),
            Phase::Live(open) if *open == from => {
                let after = self.progress.position();
                let to = event.rv;
                let new = self.apply(after, to, vec![event]).pop();
                self.freed_credit += u32::from(new.is_none());
                self.receiving = new.as_ref().map(|event| event.rv);
                new
            }
            Phase::Backfilling { open, pending, .. } if *open == from => {
                pending.push(event);
                None
            }
            Phase::Live(_)
            | Phase::Backfilling { .. }
            | Phase::Unregistered
            | Phase::Registering(_)
            | Phase::Leaving { .. } => None,
        }
    }

    /// Handles a log response and returns its new events. A late or duplicate response has none.
    pub(super) fn on_log(
        &mut self,
        from: NodeIndex,
        statement: Statement<InterestEvent>,
    ) -> Vec<InterestEvent> {
        self.complete_log(from);
        self.progress.take(statement).map_or_default(Iterator::collect)
    }

    /// Applies the held live events as one interval once the position has reached `at`.
    pub(super) fn finish_backfill(&mut self) -> Vec<InterestEvent> {
        let position = self.progress.position();
        match std::mem::replace(&mut self.phase, Phase::Unregistered) {
            Phase::Backfilling { open, at, pending } if position >= at => {
                self.phase = Phase::Live(open);
                let to = pending.last().map_or(at, |event| event.rv);
                let received = pending.len();
                let new = self.apply(at, to, pending);
                self.freed_credit += (received - new.len()) as u32;
                new
            }
            Phase::Leaving { at, until, pending } if position >= at => self.apply(at, until, pending),
            phase => {
                self.phase = phase;
                Vec::new()
            }
        }
    }

    /// Whether a log that starts after `floor` cannot fill the range's gap. False if there is no gap.
    pub(super) fn is_behind(&self, floor: ResourceVersion) -> bool {
        floor > self.progress.position() && self.gap().is_some()
    }

    /// Completes the in-flight log request. Returns false if it was not sent to `from`.
    pub(super) fn complete_log(&mut self, from: NodeIndex) -> bool {
        let is_expected = self.fetching_from == Some(from);
        if is_expected {
            self.fetching_from = None;
        }
        is_expected
    }

    /// The log interval to request, if there is a gap, no request is in flight and the buffer has room. Held
    /// live events do not count against the room, because only the log can release them.
    pub(super) fn next_log(&mut self, credit: Credit) -> Option<(ResourceVersion, ResourceVersion)> {
        let gap = self.gap().filter(|_| self.fetching_from.is_none() && self.buffered < credit.0 as usize)?;
        self.fetching_from = self.node;
        Some(gap)
    }

    /// Records that `events` events entered the merge's buffer.
    pub(super) fn on_buffered(&mut self, events: usize) {
        self.buffered += events;
    }

    /// Records that an event left the merge's buffer. Only events from the current registration free credit,
    /// since no others used it.
    pub(super) fn on_released(&mut self, sent_by: Option<OpenId>) {
        self.buffered -= 1;
        self.freed_credit += u32::from(sent_by.is_some() && sent_by == self.registration());
    }

    /// Takes the credit to return, once at least half of it is free.
    pub(super) fn take_credit(&mut self, credit: Credit) -> Option<(OpenId, Credit)> {
        let open =
            self.registration().filter(|_| self.freed_credit > 0 && self.freed_credit * 2 >= credit.0)?;
        Some((open, Credit(std::mem::take(&mut self.freed_credit))))
    }

    /// The number of events in the merge's buffer.
    pub(super) fn buffered(&self) -> usize {
        self.buffered
    }

    /// The number of live events held until the position reaches the registration's start.
    pub(super) fn pending_events(&self) -> usize {
        match &self.phase {
            Phase::Backfilling { pending, .. } | Phase::Leaving { pending, .. } => pending.len(),
            Phase::Unregistered | Phase::Registering(_) | Phase::Live(_) => 0,
        }
    }

    fn gap(&self) -> Option<(ResourceVersion, ResourceVersion)> {
        let at = match &self.phase {
            Phase::Backfilling { at, .. } | Phase::Leaving { at, .. } => *at,
            Phase::Unregistered | Phase::Registering(_) | Phase::Live(_) => return None,
        };
        let after = self.progress.position();
        (after < at).then_some((after, at))
    }

    fn apply(
        &mut self,
        after: ResourceVersion,
        to: ResourceVersion,
        events: Vec<InterestEvent>,
    ) -> Vec<InterestEvent> {
        if to <= after {
            return Vec::new();
        }
        let Ok(statement) = Statement::new(LOCAL_SOURCE, after, to, events) else { return Vec::new() };
        self.progress.take(statement).map_or_default(Iterator::collect)
    }
}
