//! When upstream is asked. One question of a kind at a time is not enough of a bound: callers of one namespace may come by the
//! hundred each second, and those who come soon one after the other are to share a question. A scope whose answers take long is left
//! alone for as long, so about half of the time is spent on it however much there is to do; and where many scopes are asked for at
//! once, they take turns.
//!
//! Where other kinds are written meanwhile, upstream cannot answer before its storage has said how far it is. It asks that ten
//! times a second while somebody waits, and at once when nobody has for that long. So a question right behind an answer is
//! answered after 100 ms, and one that comes 100 ms later is answered at once: at the same moment, and for everyone who came
//! meanwhile. Questions that wait for that do so here, together.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use tokio::time::Instant;
use weir_core::ResourceVersion;

/// How far upstream's questions to its storage are apart.
const APART: Duration = Duration::from_millis(100);
/// How late a timer may be.
const LEAD: Duration = Duration::from_millis(2);
/// An answer that takes so much longer than the fastest has waited for one of them.
const SLOW: Duration = Duration::from_millis(25);
/// One that takes so much longer although it was asked at the right time shows that this time was not the right one.
const IN_VAIN: Duration = Duration::from_millis(80);
/// How many of them one after the other do: one may be late for any reason.
const VAIN_AT_LEAST: u32 = 3;
/// For how long the next ones will too, if anything is written. Those that are asked at
/// the right time are fast and tell nothing.
const LASTS: Duration = Duration::from_secs(60);
/// For how long it is known that waiting does not help: upstream may have been busy for a moment only.
const VAIN_LASTS: Duration = Duration::from_secs(5);
/// Writes that are expected since upstream asked its storage, from which on it would have to ask again. An answer is as old as
/// `OLD` when it is here.
const TOO_MANY: f64 = 0.3;
const OLD: Duration = Duration::from_millis(5);
/// Scopes that are asked for within that time. Those that are left over come next, in their order.
const AT_ONCE: usize = 24;
/// Scopes that may be asked for again are forgotten when there are more than so many.
const KEPT: usize = 1_024;

/// When questions were answered.
#[derive(Debug)]
pub(super) struct Pacing<K> {
    /// From when on each scope may be asked for again.
    scopes: HashMap<K, Instant>,
    /// When upstream asked its storage last, as far as answers show.
    storage_asked: Option<Instant>,
    /// When the last answer was asked for.
    last_asked: Option<Instant>,
    /// When the scopes whose turn it is began to be asked for, and how many were.
    turn: Option<(Instant, usize)>,
    last_slow: Option<Instant>,
    /// The revision of that answer, until the feed has come beyond it.
    slow_at: Option<ResourceVersion>,
    /// When waiting was last in vain, and how often it was since it last was not.
    last_vain: Option<Instant>,
    in_vain: u32,
    /// What the fastest answer took: the way to upstream and back.
    fastest: Option<Duration>,
    writes: Writes,
}

/// How fast upstream's revision grows.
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
    /// When a scope may be asked for. It may be past; `None` for at any time.
    pub(super) fn of_scope(&self, scope: &K) -> Option<Instant> {
        self.of_same(scope).max(self.of_any()).max(self.next_turn())
    }

    /// The same while another question waits at upstream. That asks its storage punctually then, and who is late waits for the
    /// next time.
    pub(super) fn of_scope_early(&self, scope: &K) -> Option<Instant> {
        let due = self.of_same(scope).max(self.of_any());
        due.and_then(|due| due.checked_sub(LEAD)).max(self.next_turn())
    }

    /// A scope is asked for now.
    pub(super) fn asked_for_scope(&mut self) {
        self.turn = Some(match self.turn {
            Some((began, asked)) if began.elapsed() < APART => (began, asked + 1),
            _ => (Instant::now(), 1),
        });
    }

    /// When it is the turn of other scopes, if as many were asked for as may be at once.
    fn next_turn(&self) -> Option<Instant> {
        let (began, _) = self.turn.filter(|(_, asked)| *asked >= AT_ONCE)?;
        Some(began + APART)
    }

    /// The same for who waits for nobody but those who ask the same.
    pub(super) fn of_same(&self, scope: &K) -> Option<Instant> {
        self.scopes.get(scope).copied()
    }

    /// When anything may be asked. Where nothing was written since upstream asked its storage, it need not ask again.
    pub(super) fn of_any(&self) -> Option<Instant> {
        self.last_slow.filter(|slow| slow.elapsed() < LASTS)?;
        if self.last_vain.is_some_and(|vain| vain.elapsed() < VAIN_LASTS) {
            return None;
        }
        let asked = self.storage_asked?;
        (self.writes.expected_in(asked.elapsed() + OLD) >= TOO_MANY).then(|| asked + APART)
    }

    /// The same for the revision alone. A kind that has been written since upstream last waited may be busy by now, and then its
    /// own events tell upstream how far its storage is. Only a question at once shows that.
    pub(super) fn of_revision(&self) -> Option<Instant> {
        self.slow_at.and_then(|_| self.of_any())
    }

    /// The feed has come so far.
    pub(super) fn reached(&mut self, frontier: ResourceVersion) {
        self.slow_at.take_if(|slow_at| frontier > *slow_at);
    }

    /// Whether less than one write is expected since the last answer was asked for. Not since it came: a question behind a slow one
    /// would have upstream ask its storage just before the right time, and the next answer be slow again.
    pub(super) fn may_stand_still(&self) -> bool {
        self.last_asked.is_some_and(|asked| self.writes.expected_in(asked.elapsed()) < 1.0)
    }

    /// A question was answered that was asked at `since`, of a scope or of none.
    pub(super) fn answered(&mut self, scope: Option<K>, (since, revision): (Instant, ResourceVersion)) {
        let now = Instant::now();
        let took = now - since;
        let fastest = *self.fastest.insert(self.fastest.unwrap_or(took).min(took));
        let is_slow = took >= fastest + SLOW;
        // At the right time and slow all the same: upstream has other reasons, and waiting here does not help.
        let was_at_right_time = self.of_any().is_some_and(|right_time| since >= right_time);
        if was_at_right_time {
            self.in_vain = if took >= fastest + IN_VAIN { self.in_vain + 1 } else { 0 };
        }
        if self.in_vain >= VAIN_AT_LEAST {
            (self.last_vain, self.in_vain) = (Some(now), 0);
        } else if is_slow {
            (self.last_slow, self.slow_at) = (Some(now), Some(revision));
        }
        // A slow one waited for this, a fast one made upstream do it.
        self.storage_asked = Some(if is_slow { now } else { since });
        self.last_asked = Some(since);
        self.writes.seen(revision, now);
        if let Some(scope) = scope {
            self.left(scope, since);
        }
    }

    /// The same where the answer is a long list, which may be slow because upstream is busy. To take that for a wait would add
    /// 100 ms just when callers have waited longest; so the time to ask moves a quarter of the way, and gets there if it was one.
    pub(super) fn answered_at_length(&mut self, scope: K, (since, revision): (Instant, ResourceVersion)) {
        self.answered(Some(scope), (since, revision));
        self.storage_asked = self.storage_asked.map(|asked| since + (asked - since) / 4);
    }

    /// A scope was answered that was asked for at `since`; how soon tells nothing of others.
    pub(super) fn left(&mut self, scope: K, since: Instant) {
        let now = Instant::now();
        if self.scopes.len() >= KEPT {
            self.scopes.retain(|_, due| *due > now);
        }
        // To wait for its storage is no work of upstream's.
        let worked = (now - since).saturating_sub(APART);
        self.scopes.insert(scope, (since + APART).max(now + worked));
    }
}

impl<K: Eq + Hash + Clone> Pacing<K> {
    /// Upstream wants a scope to be left alone for so long, as a refusal said.
    pub(super) fn rest(&mut self, scope: &K, at_least: Duration) {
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
        // Answers that come together say nothing of a rate.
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
