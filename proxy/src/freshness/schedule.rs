//! Decides which steps a proof takes, and when. It has no clock and sends nothing: `driver` runs it in a proxy,
//! and the explorer under random schedules.
//!
//! [`Step`] lists the steps, and `Schedule::due` holds the policy. weir begins with the step
//! that is likely to succeed, and adds further steps while the read waits. The
//! first step that the mirror satisfies completes the proof, and a step that fails does not delay the
//! remaining steps.
//!
//! * A busy mirror begins with a probe and a short wait, because the next events will probably carry the
//!   mirror past the probe's revision. A comparison follows, and then a catch-up.
//! * A quiet mirror takes the same steps, but waits only for events in flight. If an earlier proof has
//!   already seen a revision above the frontier, a probe could only show again that the mirror is behind. So
//!   weir then begins with the comparison.
//! * If a quiet mirror has too many objects to compare in the read's scope, weir begins with the catch-up. If
//!   ticks are on, weir begins with a probe instead, and sends a tick if the proof is not complete after
//!   `TICK_DELAY`.
//! * A single object is compared at once, since that costs no more than a probe.
//! * A read that names a revision above the frontier needs no probe. It starts a comparison and a catch-up.
//! * Events get no bookmarks and no ticks. A read takes a probe and waits for the next Event in the cluster, which is a
//!   fraction of a second where pods start. If none comes or is likely to, it takes a comparison, and gives up with that.
//!
//! Concurrent reads of a mirror share their requests, so they wait longer for one step before weir starts a
//! costlier step. If ticks are on, the costlier steps start later still, so that the tick's event can arrive
//! first.
//!
//! A catch-up needs a connection that lasts about a second. Behind a load balancer that closes every
//! connection sooner, consistent reads stay fresh, but a quiet mirror's frontier hardly moves.

use std::time::Duration;

use crate::mirror::proofs::{PROOF_TIMEOUT, Proof};

/// The wait for a busy mirror's next events, and for a quiet mirror's events in flight.
const BUSY_WAIT: Duration = Duration::from_millis(20);
const QUIET_WAIT: Duration = Duration::from_millis(4);
/// The wait for a comparison in flight. After a write, upstream itself waits up to 100 ms for etcd's progress.
const COMPARISON_WAIT: Duration = Duration::from_millis(150);
/// The wait for a step that the feed paces: its turn, and then upstream's response.
const PACED_WAIT: Duration = Duration::from_millis(250);
/// That wait for concurrent reads, whose probes pause for 200 ms, at least and at most. The longest leaves time
/// within the second that a kubelet waits for a config map.
const MIN_SHARED_WAIT: Duration = Duration::from_millis(350);
const MAX_SHARED_WAIT: Duration = Duration::from_millis(750);
/// A proof that completes sooner needs no write.
const TICK_DELAY: Duration = Duration::from_millis(10);

// Concurrent reads get to a costlier step before their proof times out.
const _: () = assert!(MAX_SHARED_WAIT.as_millis() + PACED_WAIT.as_millis() < PROOF_TIMEOUT.as_millis());

/// A request to the feed. Each returns a revision, and the proof is complete once the mirror reaches any of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Asks for upstream's revision.
    Probe,
    /// Like `Probe`, and makes the feed fetch a bookmark.
    CatchUp,
    /// Lists the scope's metadata. A mirror with equal content need not reach the list's revision.
    Compare,
    /// Writes the tick object.
    Tick,
}

/// The reason why a mirror may lack the revision that a read needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lag {
    /// The mirror is busy, so its next events will bring the revision.
    Busy,
    /// The mirror is quiet, and may be at upstream's revision.
    Quiet,
    /// The mirror is quiet, and upstream is known or likely to be ahead.
    Behind,
    /// The read itself names a later revision.
    Requested,
    /// The mirror holds Events, so no bookmark brings the revision.
    NoBookmarks {
        /// The wait for the next Event. Zero if none is likely.
        event_wait: Duration,
    },
}

/// The inputs of a schedule.
#[derive(Clone, Copy, Debug)]
pub struct Situation {
    /// The state of the mirror.
    pub lag: Lag,
    /// Whether a comparison lists one object, and so costs no more than a probe.
    pub is_by_name: bool,
    /// Whether other reads of the mirror are being proved.
    pub is_shared: bool,
    /// The proof timeout.
    pub timeout: Duration,
}

/// The driver's next action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start this step.
    Start(Step),
    /// Wait for the started steps, until this time if there is one.
    Wait(Option<Duration>),
    /// Every step has failed.
    GiveUp,
}

/// The steps of one proof. Times count from its start.
#[derive(Debug)]
pub struct Schedule {
    pub(super) situation: Situation,
    /// Indexed by [`Step`].
    states: [State; 4],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Planned,
    Started,
    Responded(Duration),
    Failed,
}

impl Schedule {
    /// Plans all steps. The caller reports those that are unavailable as failed.
    pub fn new(situation: Situation) -> Self {
        Self { situation, states: [State::Planned; 4] }
    }

    /// The time at which a step is due, if it is known. A step that has failed delays no other.
    fn due(&self, step: Step) -> Option<Duration> {
        let Situation { lag, is_by_name, is_shared, timeout } = self.situation;
        let can_compare = self.state(Step::Compare) != State::Failed;
        let can_tick = self.state(Step::Tick) != State::Failed;
        let tick = if can_tick { PACED_WAIT } else { Duration::ZERO };
        let events = if lag == Lag::Busy { BUSY_WAIT } else { QUIET_WAIT };
        let shared = (timeout / 4).clamp(MIN_SHARED_WAIT, MAX_SHARED_WAIT) + tick;
        let after_probe = |delay| match self.state(Step::Probe) {
            State::Responded(at) => Some(at + delay),
            State::Failed => Some(Duration::ZERO),
            State::Planned | State::Started => None,
        };
        if let Lag::NoBookmarks { event_wait } = lag {
            return match step {
                Step::Probe => Some(Duration::ZERO),
                // A slow probe must not use up the timeout, which a comparison suspends.
                Step::Compare => after_probe(event_wait.max(QUIET_WAIT)).or(Some(timeout / 2)),
                Step::CatchUp | Step::Tick => None,
            };
        }
        // A second request would wait for etcd's next progress notification, so the likelier one goes alone.
        let compares_first = can_compare && (is_by_name || lag == Lag::Behind);
        let catches_up_first =
            !can_compare && !can_tick && lag != Lag::Busy && self.state(Step::Probe) == State::Planned;
        match step {
            Step::Tick => Some(TICK_DELAY),

            Step::Probe if lag == Lag::Requested || compares_first || catches_up_first => None,
            Step::Probe => Some(Duration::ZERO),

            Step::Compare if lag == Lag::Requested || is_by_name => Some(Duration::ZERO),
            Step::Compare if compares_first => Some(tick),
            Step::Compare if lag == Lag::Busy && is_shared => after_probe(events + tick).or(Some(shared)),
            Step::Compare => Some(events + tick),

            Step::CatchUp if lag == Lag::Requested || catches_up_first => Some(tick),
            Step::CatchUp if compares_first && is_shared => Some(shared),
            Step::CatchUp if compares_first => Some(PACED_WAIT + tick),
            Step::CatchUp if can_compare => after_probe(events + COMPARISON_WAIT + tick),
            Step::CatchUp => after_probe(events + tick),
        }
    }

    /// The action at `now`. A step that is returned counts as started.
    pub fn poll(&mut self, now: Duration) -> Action {
        let steps = [Step::Probe, Step::CatchUp, Step::Compare, Step::Tick].into_iter();
        let planned = steps.filter(|step| self.state(*step) == State::Planned);
        match planned.filter_map(|step| Some((self.due(step)?, step))).min_by_key(|(due, _)| *due) {
            Some((due, step)) if due <= now => {
                self.states[step as usize] = State::Started;
                Action::Start(step)
            }
            None if self.is_hopeless() => Action::GiveUp,
            next => Action::Wait(next.map(|(due, _)| due)),
        }
    }

    fn is_hopeless(&self) -> bool {
        match self.situation.lag {
            Lag::Busy | Lag::Quiet | Lag::Behind => self.states == [State::Failed; 4],
            Lag::Requested => false,
            Lag::NoBookmarks { .. } => self.state(Step::Compare) == State::Failed,
        }
    }

    /// Records the feed's response to a step.
    pub fn on_response(&mut self, step: Step, now: Duration) {
        self.states[step as usize] = State::Responded(now);
    }

    /// Records that a step has failed or is unavailable. A rejected probe is not repeated in its other form.
    pub fn on_failure(&mut self, step: Step) {
        let is_probe = matches!(step, Step::Probe | Step::CatchUp);
        for step in if is_probe { [Step::Probe, Step::CatchUp] } else { [step; 2] } {
            self.states[step as usize] = State::Failed;
        }
    }

    /// Whether a tick has been requested and has no response yet.
    pub(super) fn awaits_tick(&self) -> bool {
        self.state(Step::Tick) == State::Started
    }

    /// The method that is credited when the mirror has advanced to a step's revision.
    pub(super) fn credited(&self) -> Proof {
        match (self.state(Step::Tick), self.state(Step::CatchUp)) {
            (State::Responded(_), _) => Proof::Tick,
            (_, State::Planned | State::Failed) if self.situation.lag != Lag::Requested => Proof::Revision,
            _ => Proof::CatchUp,
        }
    }

    fn state(&self, step: Step) -> State {
        self.states[step as usize]
    }
}

#[cfg(test)]
mod tests;
