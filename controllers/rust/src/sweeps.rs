//! Paces the sweeps: the reconciles of all objects of the slots that may have missed a wake.
//!
//! In a rolling update one member after the other opens slots, and each asks for a sweep. Almost every waiting successor
//! is recent, so recent objects come first. The others follow once, at about the cost of an unsharded restart.

use std::mem::take;
use std::time::Duration;

use crate::decide::Times;
use crate::slots::Slots;
use crate::wake::Wake;

#[derive(Default)]
pub(crate) struct Sweeps {
    /// The slots that wait for a sweep of their recent objects, and its earliest time.
    recent: Slots,
    recent_at: Duration,
    /// The slots that wait for a sweep of all their objects, and its time.
    old: Slots,
    old_at: Duration,
    /// The rest of a sweep of all objects. It takes one slot at a time, so that new objects wait behind few others.
    running: Slots,
}

impl Sweeps {
    /// Adds the suspect slots, and returns the sweep that is due, if any.
    pub(crate) fn next(&mut self, suspect: Slots, now: Duration, times: &Times) -> Wake {
        if self.old.is_empty() || now >= self.old_at {
            self.running = self.running.union(take(&mut self.old));
            self.old_at = now + times.full_sweep;
        }
        self.recent = self.recent.union(suspect);
        self.old = self.old.union(suspect);
        if !self.recent.is_empty() && now >= self.recent_at {
            self.recent_at = now + times.sweep;
            return Wake::of_suspect(take(&mut self.recent));
        }
        let due = self.running.lowest(1);
        self.running = self.running.minus(due);
        Wake { whole: due, ..Wake::default() }
    }
}
