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
const WAITED: SourceId = SourceId(0);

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
    asking: Option<NodeIndex>,
    /// This range's events in the merge's buffer, from any source.
    buffered: usize,
    /// Credit of the current registration that has been freed but not yet returned.
    free: u32,
}

/// The state of a range's registration.
#[derive(Debug)]
enum Phase {
    /// Not registered.
    Away,
    /// Registering.
    Opening(OpenId),
    /// Registered at `at`, and fetching the log up to it.
    Filling { open: OpenId, at: ResourceVersion, waiting: Vec<InterestEvent> },
    /// The node ended the registration at `until` while the log up to `at` was still being fetched.
    Leaving { at: ResourceVersion, until: ResourceVersion, waiting: Vec<InterestEvent> },
    /// Registered, with all earlier events received.
    Live(OpenId),
}

// === impl Range ===

impl Range {
    pub(super) fn new(slots: SlotSet, after: ResourceVersion) -> Self {
        let progress = Progress::starting_at(after);
        Self {
            slots,
            node: None,
            refused: BTreeMap::new(),
            progress,
            phase: Phase::Away,
            asking: None,
            buffered: 0,
            free: 0,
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
    pub(super) fn forgive(&mut self, node: NodeIndex) {
        self.refused.remove(&node);
    }

    /// Whether `node` is eligible: it has not refused the current position.
    pub(super) fn takes(&self, node: NodeIndex) -> bool {
        self.refused.get(&node).is_none_or(|position| *position < self.progress.position())
    }

    /// The current registration, if any.
    pub(super) fn registration(&self) -> Option<OpenId> {
        match &self.phase {
            Phase::Opening(open) | Phase::Filling { open, .. } | Phase::Live(open) => Some(*open),
            Phase::Away | Phase::Leaving { .. } => None,
        }
    }

    /// The revision up to which the range is complete, given its node's mirror-wide frontier `said`.
    pub(super) fn position(&self, said: ResourceVersion) -> ResourceVersion {
        let own = self.progress.position();
        match &self.phase {
            Phase::Live(_) => own.max(said),
            Phase::Away | Phase::Opening(_) | Phase::Filling { .. } | Phase::Leaving { .. } => own,
        }
    }

    /// Whether to register now: the range is unregistered and buffers at most half of the credit.
    pub(super) fn wants_registration(&self, credit: Credit) -> bool {
        matches!(self.phase, Phase::Away) && self.buffered * 2 <= credit.0 as usize
    }

    pub(super) fn opening(&mut self, open: OpenId) {
        self.phase = Phase::Opening(open);
        self.free = 0;
    }

    /// Handles the confirmation that the registration starts at `at`.
    pub(super) fn on_live(&mut self, at: ResourceVersion) {
        if let Phase::Opening(open) = self.phase {
            let is_here = self.progress.position() >= at;
            self.phase =
                if is_here { Phase::Live(open) } else { Phase::Filling { open, at, waiting: Vec::new() } };
        }
    }

    /// Handles the node ending the registration after sending all events up to `until`.
    pub(super) fn on_left(&mut self, until: ResourceVersion) {
        match std::mem::replace(&mut self.phase, Phase::Away) {
            Phase::Live(_) => drop(self.take(self.progress.position(), until, Vec::new())),
            Phase::Filling { at, waiting, .. } => {
                self.phase = Phase::Leaving { at, until: until.max(at), waiting };
            }
            Phase::Away | Phase::Opening(_) | Phase::Leaving { .. } => {}
        }
    }

    /// Handles a registration ended by a relist. If the range is ahead of the node's frontier `said`, resets
    /// it to register there again and returns true. Otherwise changes nothing.
    pub(super) fn on_ended(&mut self, said: ResourceVersion) -> bool {
        let is_ahead = self.progress.position() > said;
        if is_ahead {
            self.phase = Phase::Away;
        }
        is_ahead
    }

    /// Unassigns the node, whose frontier was `said`. The position and buffered events are kept; held live
    /// events are dropped and fetched again.
    pub(super) fn on_lost(&mut self, said: ResourceVersion) {
        let reached = self.position(said);
        self.phase = Phase::Away;
        self.node = None;
        self.asking = None;
        self.take(self.progress.position(), reached, Vec::new());
    }

    /// Handles a live event. Returns it if it is new and the range is live, and holds it while the log is
    /// being fetched.
    pub(super) fn on_event(&mut self, from: OpenId, event: InterestEvent) -> Option<InterestEvent> {
        match &mut self.phase {
            Phase::Live(open) if *open == from => {
                let (after, to) = (self.progress.position(), event.rv);
                let fresh = self.take(after, to, vec![event]).pop();
                self.free += u32::from(fresh.is_none());
                fresh
            }
            Phase::Filling { open, waiting, .. } if *open == from => {
                waiting.push(event);
                None
            }
            Phase::Live(_)
            | Phase::Filling { .. }
            | Phase::Away
            | Phase::Opening(_)
            | Phase::Leaving { .. } => None,
        }
    }

    /// Handles a log response and returns its new events. A late or duplicate response has none.
    pub(super) fn on_log(
        &mut self,
        from: NodeIndex,
        statement: Statement<InterestEvent>,
    ) -> Vec<InterestEvent> {
        self.answered(from);
        self.progress.take(statement).map(Iterator::collect).unwrap_or_default()
    }

    /// Applies the held live events as one interval once the position has reached `at`.
    pub(super) fn settle(&mut self) -> Vec<InterestEvent> {
        let position = self.progress.position();
        match std::mem::replace(&mut self.phase, Phase::Away) {
            Phase::Filling { open, at, waiting } if position >= at => {
                self.phase = Phase::Live(open);
                let to = waiting.last().map_or(at, |event| event.rv);
                let came = waiting.len();
                let fresh = self.take(at, to, waiting);
                self.free += (came - fresh.len()) as u32;
                fresh
            }
            Phase::Leaving { at, until, waiting } if position >= at => self.take(at, until, waiting),
            phase => {
                self.phase = phase;
                Vec::new()
            }
        }
    }

    /// Whether a log that starts after `floor` cannot fill the range's gap. False if there is no gap.
    pub(super) fn is_behind(&self, floor: ResourceVersion) -> bool {
        floor > self.progress.position() && self.missing().is_some()
    }

    /// Completes the in-flight log request. Returns false if it was not sent to `from`.
    pub(super) fn answered(&mut self, from: NodeIndex) -> bool {
        let is_present = self.asking == Some(from);
        if is_present {
            self.asking = None;
        }
        is_present
    }

    /// The log interval to request, if there is a gap, no request is in flight and the buffer has room. Held
    /// live events do not count against the room, because only the log can release them.
    pub(super) fn next_log(&mut self, credit: Credit) -> Option<(ResourceVersion, ResourceVersion)> {
        let missing =
            self.missing().filter(|_| self.asking.is_none() && self.buffered < credit.0 as usize)?;
        self.asking = self.node;
        Some(missing)
    }

    /// Records that `events` events entered the merge's buffer.
    pub(super) fn on_buffered(&mut self, events: usize) {
        self.buffered += events;
    }

    /// Records that an event left the merge's buffer. Only events from the current registration free credit,
    /// since no others used it.
    pub(super) fn on_released(&mut self, sent_by: Option<OpenId>) {
        self.buffered -= 1;
        self.free += u32::from(sent_by.is_some() && sent_by == self.registration());
    }

    /// Takes the credit to return, once at least half of it is free.
    pub(super) fn take_free(&mut self, credit: Credit) -> Option<(OpenId, Credit)> {
        let open = self.registration().filter(|_| self.free > 0 && self.free * 2 >= credit.0)?;
        Some((open, Credit(std::mem::take(&mut self.free))))
    }

    /// The number of events in the merge's buffer.
    pub(super) fn buffered(&self) -> usize {
        self.buffered
    }

    /// The number of live events held until the position reaches the registration's start.
    pub(super) fn waiting(&self) -> usize {
        match &self.phase {
            Phase::Filling { waiting, .. } | Phase::Leaving { waiting, .. } => waiting.len(),
            Phase::Away | Phase::Opening(_) | Phase::Live(_) => 0,
        }
    }

    fn missing(&self) -> Option<(ResourceVersion, ResourceVersion)> {
        let at = match &self.phase {
            Phase::Filling { at, .. } | Phase::Leaving { at, .. } => *at,
            Phase::Away | Phase::Opening(_) | Phase::Live(_) => return None,
        };
        let after = self.progress.position();
        (after < at).then_some((after, at))
    }

    fn take(
        &mut self,
        after: ResourceVersion,
        to: ResourceVersion,
        events: Vec<InterestEvent>,
    ) -> Vec<InterestEvent> {
        if to <= after {
            return Vec::new();
        }
        let Ok(statement) = Statement::new(WAITED, after, to, events) else { return Vec::new() };
        self.progress.take(statement).map(Iterator::collect).unwrap_or_default()
    }
}
