//! Schedules freshness probes.
//!
//! Allowing one probe in flight per topic is not a sufficient limit: one namespace may have hundreds of
//! callers a second, and those that arrive close together should share a probe. A scope whose probe was slow
//! gets a pause of the same length, so it takes at most about half of the time. When many scopes are
//! requested at once, they are probed in batches.
//!
//! If other resources have been written, the apiserver cannot respond until etcd has sent a progress
//! notification. It requests one every 100 ms while a request waits, and immediately if none has waited for
//! that long. So a probe sent right after a response takes 100 ms, and one sent 100 ms later returns
//! immediately: both complete at the same moment, but the later one also serves every caller that arrived in
//! between. Probes are therefore held here until that moment.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use tokio::time::Instant;
use weir_core::ResourceVersion;

/// The interval between the apiserver's progress requests to etcd.
const APART: Duration = Duration::from_millis(100);
/// The allowance for a timer that fires late.
const LEAD: Duration = Duration::from_millis(2);
/// A response that is this much slower than the fastest one has waited for a progress request.
const SLOW: Duration = Duration::from_millis(25);
/// A probe that was sent on schedule and is still this much slower shows that the schedule is wrong.
const IN_VAIN: Duration = Duration::from_millis(80);
/// The consecutive such probes after which delaying is suspended; a single one can be slow for any reason.
const VAIN_AT_LEAST: u32 = 3;
/// How long after a slow response probes are delayed, if there are writes. Probes sent on schedule are fast,
/// so they do not show whether the delay is still needed.
const LASTS: Duration = Duration::from_secs(60);
/// How long delaying is suspended after it proved useless: upstream may have been busy only briefly.
const VAIN_LASTS: Duration = Duration::from_secs(5);
/// The expected number of writes since the last progress request at which the apiserver is assumed to need
/// another. A response is taken to be `OLD` when it arrives.
const TOO_MANY: f64 = 0.3;
const OLD: Duration = Duration::from_millis(5);
/// The most scopes probed per `APART`. The others follow in order.
const AT_ONCE: usize = 24;
/// The number of tracked scopes at which those that are due again are evicted.
const KEPT: usize = 1_024;

/// The timing of past probes, from which the next ones are scheduled.
#[derive(Debug)]
pub(crate) struct Pacing<K> {
    /// The earliest time at which each scope may be probed again.
    scopes: HashMap<K, Instant>,
    /// The time of the apiserver's last progress request, as inferred from responses.
    storage_asked: Option<Instant>,
    /// When the most recently completed probe was sent.
    last_asked: Option<Instant>,
    /// When the current batch of scope probes started, and its size so far.
    turn: Option<(Instant, usize)>,
    last_slow: Option<Instant>,
    /// The revision of the last slow response, until the feed has passed it.
    slow_at: Option<ResourceVersion>,
    /// When delaying last proved useless; `in_vain` counts the consecutive probes that it did not help.
    last_vain: Option<Instant>,
    in_vain: u32,
    /// The latency of the fastest response, which approximates the round-trip time.
    fastest: Option<Duration>,
    writes: Writes,
}

/// The rate at which upstream's revision grows.
#[derive(Debug, Default)]
struct Writes {
    last: Option<(ResourceVersion, Instant)>,
    a_second: f64,
}

// === impl Pacing ===

impl<K> Default for Pacing<K> {
    fn default() -> Self {
        let (scopes, writes, last_vain, in_vain, fastest) = Default::default();
        Self {
            scopes,
            storage_asked: None,
            last_asked: None,
            turn: None,
            last_slow: None,
            slow_at: None,
            last_vain,
            in_vain,
            fastest,
            writes,
        }
    }
}

impl<K: Eq + Hash> Pacing<K> {
    /// The earliest time to probe a scope, which may be in the past. `None` means any time.
    pub(crate) fn of_scope(&self, scope: &K) -> Option<Instant> {
        self.of_same(scope).max(self.of_any()).max(self.next_turn())
    }

    /// Like `of_scope`, but slightly earlier, for when another probe is waiting upstream. The apiserver then
    /// requests progress exactly on schedule, and a late probe would wait for the next interval.
    pub(crate) fn of_scope_early(&self, scope: &K) -> Option<Instant> {
        let due = self.of_same(scope).max(self.of_any());
        due.and_then(|due| due.checked_sub(LEAD)).max(self.next_turn())
    }

    /// Records that a scope probe is being sent.
    pub(crate) fn asked_for_scope(&mut self) {
        self.turn = Some(match self.turn {
            Some((began, asked)) if began.elapsed() < APART => (began, asked + 1),
            _ => (Instant::now(), 1),
        });
    }

    /// The start of the next batch, if the current one is full.
    fn next_turn(&self) -> Option<Instant> {
        let (began, _) = self.turn.filter(|(_, asked)| *asked >= AT_ONCE)?;
        Some(began + APART)
    }

    /// The earliest time to probe a scope, considering only its own previous probes.
    pub(crate) fn of_same(&self, scope: &K) -> Option<Instant> {
        self.scopes.get(scope).copied()
    }

    /// The earliest time for any probe. `None` if no delay is needed, as when nothing is likely to have been
    /// written since the apiserver's last progress request.
    pub(crate) fn of_any(&self) -> Option<Instant> {
        self.last_slow.filter(|slow| slow.elapsed() < LASTS)?;
        if self.last_vain.is_some_and(|vain| vain.elapsed() < VAIN_LASTS) {
            return None;
        }
        let asked = self.storage_asked?;
        (self.writes.expected_in(asked.elapsed() + OLD) >= TOO_MANY).then(|| asked + APART)
    }

    /// The earliest time for a revision probe. A resource written since the last slow response may be busy
    /// now, so that its own events keep the apiserver's watch cache current. Only an immediate probe reveals
    /// that.
    pub(crate) fn of_revision(&self) -> Option<Instant> {
        self.slow_at.and_then(|_| self.of_any())
    }

    /// Records the feed's frontier.
    pub(crate) fn reached(&mut self, frontier: ResourceVersion) {
        self.slow_at.take_if(|slow_at| frontier > *slow_at);
    }

    /// Whether less than one write is expected since the last completed probe was sent. Measuring from its
    /// response instead would allow a probe right after a slow one, which would trigger a progress request
    /// just ahead of schedule and make the next response slow again.
    pub(crate) fn may_stand_still(&self) -> bool {
        self.last_asked.is_some_and(|asked| self.writes.expected_in(asked.elapsed()) < 1.0)
    }

    /// Records the response to a probe that was sent at `since`, with its scope if it has one.
    pub(crate) fn answered(&mut self, scope: Option<K>, (since, revision): (Instant, ResourceVersion)) {
        let now = Instant::now();
        let took = now - since;
        let fastest = *self.fastest.insert(self.fastest.unwrap_or(took).min(took));
        let is_slow = took >= fastest + SLOW;
        // If a probe is slow although it was sent on schedule, the cause lies elsewhere and delaying does not
        // help.
        let was_at_right_time = self.of_any().is_some_and(|right_time| since >= right_time);
        if was_at_right_time {
            self.in_vain = if took >= fastest + IN_VAIN { self.in_vain + 1 } else { 0 };
        }
        if self.in_vain >= VAIN_AT_LEAST {
            (self.last_vain, self.in_vain) = (Some(now), 0);
        } else if is_slow {
            (self.last_slow, self.slow_at) = (Some(now), Some(revision));
        }
        // A slow response waited for a progress request; a fast one triggered it.
        self.storage_asked = Some(if is_slow { now } else { since });
        self.last_asked = Some(since);
        self.writes.seen(revision, now);
        if let Some(scope) = scope {
            self.left(scope, since);
        }
    }

    /// Like `answered`, for a long list, which may be slow because upstream is busy. Mistaking that for a
    /// wait on etcd would add 100 ms when callers have already waited longest. So the schedule moves only a
    /// quarter of the way, and converges if it really was such a wait.
    pub(crate) fn answered_at_length(&mut self, scope: K, (since, revision): (Instant, ResourceVersion)) {
        self.answered(Some(scope), (since, revision));
        self.storage_asked = self.storage_asked.map(|asked| since + (asked - since) / 4);
    }

    /// Schedules the next probe of a scope whose last was sent at `since`, without affecting other scopes.
    pub(crate) fn left(&mut self, scope: K, since: Instant) {
        let now = Instant::now();
        if self.scopes.len() >= KEPT {
            self.scopes.retain(|_, due| *due > now);
        }
        // Time spent waiting for etcd is not load on the apiserver.
        let worked = (now - since).saturating_sub(APART);
        self.scopes.insert(scope, (since + APART).max(now + worked));
    }
}

impl<K: Eq + Hash + Clone> Pacing<K> {
    /// Delays the next probe of a scope, as requested by `Retry-After`.
    pub(crate) fn rest(&mut self, scope: &K, at_least: Duration) {
        let until = Instant::now() + at_least;
        self.scopes.entry(scope.clone()).and_modify(|due| *due = until.max(*due)).or_insert(until);
    }
}

// === impl Writes ===

impl Writes {
    fn seen(&mut self, revision: ResourceVersion, now: Instant) {
        let Some((before, at)) = self.last else {
            self.last = Some((revision, now));
            return;
        };
        let elapsed = now - at;
        // Responses that arrive close together give no usable rate.
        if elapsed >= APART / 2 {
            self.a_second = revision.get().saturating_sub(before.get()) as f64 / elapsed.as_secs_f64();
            self.last = Some((revision, now));
        }
    }

    fn expected_in(&self, time: Duration) -> f64 {
        self.a_second * time.as_secs_f64()
    }
}

#[cfg(test)]
mod tests;
