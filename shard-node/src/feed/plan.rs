//! What a feed does next: which instance it reads, and whether it goes on from its position or lists. Kept apart from the
//! reading so that the rules can be tested without an upstream.
//!
//! A 410 is no reason to list at once: after the restart of one apiserver every older revision is 410 there, while another
//! still has the log. The same (instance, revision) is never asked twice in a row of refusals.

use std::collections::BTreeSet;
use std::time::Duration;

use weir_core::ResourceVersion;

/// The first wait after a failure.
const FIRST_WAIT: Duration = Duration::from_millis(100);
/// The longest wait between two tries.
const LONGEST_WAIT: Duration = Duration::from_secs(30);
/// While failures cost upstream little, every instance is tried within this time, so that events resume soon after
/// an outage.
const RECONNECT_ROUND: Duration = Duration::from_secs(2);
/// After a failed list the backoff may grow to this multiple of the list's duration.
const LIST_BACKOFF_FACTOR: u32 = 10;
/// How many more connections to a single address are tried after a 410. With two apiservers behind a load balancer
/// that picks at random, all six reach the same one once in 64 times.
const BALANCER_RETRIES: u32 = 5;
/// How long weir must have been refused before that counts: an apiserver that starts knows nobody's rights yet.
const FORBIDDEN_FOR: Duration = Duration::from_secs(5);

/// One of upstream's instances, in the order of the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceIndex(pub usize);

/// What to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Watch from this position.
    Watch {
        /// At which instance.
        instance: InstanceIndex,
        /// Exclusive start.
        after: ResourceVersion,
    },
    /// List, and watch from there.
    List {
        /// At which instance.
        instance: InstanceIndex,
    },
}

/// Where a feed stands with its upstream.
#[derive(Clone, Debug)]
pub struct Plan {
    instances: usize,
    current: InstanceIndex,
    aim: Aim,
    expired: BTreeSet<(InstanceIndex, ResourceVersion)>,
    failures: u32,
    /// Connections that were tried again after a 410, since the last progress.
    balancer_retries: u32,
    /// Who has said that there is no such resource, since anybody last served it.
    unserved: BTreeSet<InstanceIndex>,
    /// Who serves another release than the one that wrote what was read, and who has failed since that was found.
    strangers: BTreeSet<InstanceIndex>,
    tried: BTreeSet<InstanceIndex>,
    forbidden: Option<Forbidden>,
}

/// Weir may not read the resource, as an instance has said, and none has let it since.
#[derive(Clone, Copy, Debug)]
struct Forbidden {
    since: Duration,
    /// How many tries had failed before.
    before: u32,
    /// When it was last said.
    until: Duration,
}

/// What the feed reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Aim {
    /// Nothing before a subscriber says what it has.
    Undecided,
    /// A list.
    List,
    /// The log from here on.
    Log(ResourceVersion),
}

// === impl Plan ===

impl Plan {
    /// A feed without content. `first` is where it begins, so that feeds spread over the instances.
    pub fn new(instances: usize, first: usize) -> Self {
        let instances = instances.max(1);
        Self {
            instances,
            current: InstanceIndex(first % instances),
            aim: Aim::Undecided,
            expired: BTreeSet::new(),
            failures: 0,
            balancer_retries: 0,
            unserved: BTreeSet::new(),
            strangers: BTreeSet::new(),
            tried: BTreeSet::new(),
            forbidden: None,
        }
    }

    /// The next step; `None` while it is not known where to begin.
    pub fn next(&self) -> Option<Step> {
        let after = match self.aim {
            Aim::Undecided => return None,
            Aim::List => return Some(Step::List { instance: self.current }),
            Aim::Log(after) => after,
        };
        let mut order = (0..self.instances).map(|i| InstanceIndex((self.current.0 + i) % self.instances));
        Some(match order.find(|instance| !self.expired.contains(&(*instance, after))) {
            Some(instance) => Step::Watch { instance, after },
            None => Step::List { instance: self.current },
        })
    }

    /// A feed without content begins with the log, since a subscriber has everything up to `after`.
    pub fn begin_at(&mut self, after: ResourceVersion) {
        self.aim = Aim::Log(after);
    }

    /// A feed without content begins with a list.
    pub fn begin_with_list(&mut self) {
        self.aim = Aim::List;
    }

    /// Content up to `at` was read from `instance`.
    pub fn on_progress(&mut self, instance: InstanceIndex, at: ResourceVersion) {
        self.current = instance;
        if self.aim != Aim::Log(at) {
            self.expired.clear();
        }
        self.aim = Aim::Log(at);
        self.failures = 0;
        self.balancer_retries = 0;
        self.on_served();
    }

    /// An instance serves the resource.
    pub fn on_served(&mut self) {
        self.unserved.clear();
        self.strangers.clear();
        self.tried.clear();
        self.forbidden = None;
    }

    /// The instance serves another release than the one that wrote what was read. True if one comes next that may serve the same
    /// and has the log; each is tried once more before the other release is taken.
    pub fn on_another_release(&mut self, instance: InstanceIndex) -> bool {
        let Some(after) = self.position() else { return false };
        self.strangers.insert(instance);
        let may_serve = |one: &InstanceIndex| {
            !self.strangers.contains(one)
                && !self.tried.contains(one)
                && !self.expired.contains(&(*one, after))
        };
        let others = (1..self.instances).map(|i| InstanceIndex((instance.0 + i) % self.instances));
        let next = others.into_iter().find(may_serve);
        self.current = next.unwrap_or(self.current);
        next.is_some()
    }

    /// An instance answered for the resource, if only with an error: it is served, which does not make it readable there.
    pub fn on_known(&mut self) {
        self.unserved.clear();
        self.forbidden = None;
    }

    /// An instance that has just failed says that weir may not read the resource; `now` is the time since the feed began.
    pub fn on_forbidden(&mut self, now: Duration) {
        let before = self.failures.saturating_sub(1);
        self.forbidden.get_or_insert(Forbidden { since: now, before, until: now }).until = now;
    }

    /// An instance says that there is no such resource.
    pub fn on_unserved(&mut self, instance: InstanceIndex) {
        self.unserved.insert(instance);
    }

    /// Whether the resource is gone, or weir's right to read it: all instances have failed since one of them served it, and
    /// those that answered say so. One alone may not have heard of the resource yet, and another may still serve it.
    pub fn is_gone(&self) -> bool {
        let have_all_failed = |before: u32| {
            usize::try_from(self.failures.saturating_sub(before)).is_ok_and(|failed| failed >= self.instances)
        };
        let is_unserved = !self.unserved.is_empty() && have_all_failed(0);
        let is_forbidden = self.forbidden.is_some_and(|Forbidden { since, before, until }| {
            until - since >= FORBIDDEN_FOR && have_all_failed(before)
        });
        is_unserved || is_forbidden
    }

    /// The instance no longer has the log from `after`.
    pub fn on_expired(&mut self, instance: InstanceIndex, after: ResourceVersion) {
        self.expired.insert((instance, after));
    }

    /// The instance could not be read. Returns how long to wait at most; the caller takes a random part of it.
    pub fn on_failed(&mut self, instance: InstanceIndex) -> Duration {
        self.current = InstanceIndex((instance.0 + 1) % self.instances);
        self.failures = self.failures.saturating_add(1);
        if !self.strangers.is_empty() {
            self.tried.insert(instance);
        }
        // The first round over the instances costs no more than the first wait each.
        let rounds = self.failures / u32::try_from(self.instances).unwrap_or(1);
        FIRST_WAIT.saturating_mul(1 << rounds.min(12)).min(LONGEST_WAIT)
    }

    /// The cap on the wait that [`Plan::on_failed`] returned, for an attempt that spent this long on a list.
    pub(super) fn max_backoff(&self, listing: Duration) -> Duration {
        let reconnect = RECONNECT_ROUND / u32::try_from(self.instances).unwrap_or(u32::MAX);
        reconnect.max(listing.saturating_mul(LIST_BACKOFF_FACTOR))
    }

    /// Replaces a list that a 410 forced by a watch on a new connection, a few times. A single address may be a
    /// load balancer, behind which another apiserver still has the log. Returns whether it did.
    pub(super) fn retry_behind_balancer(&mut self) -> bool {
        let may_retry =
            self.instances == 1 && self.position().is_some() && self.balancer_retries < BALANCER_RETRIES;
        if may_retry {
            self.balancer_retries += 1;
            self.expired.clear();
        }
        may_retry
    }

    /// Upstream's history went back: nothing that was read counts.
    pub fn on_restored(&mut self) {
        self.aim = Aim::Undecided;
        self.expired.clear();
    }

    /// How far the content goes.
    pub fn position(&self) -> Option<ResourceVersion> {
        match self.aim {
            Aim::Log(after) => Some(after),
            Aim::Undecided | Aim::List => None,
        }
    }
}

// === impl Step ===

impl Step {
    /// Where it is done.
    pub fn instance(self) -> InstanceIndex {
        match self {
            Self::Watch { instance, .. } | Self::List { instance } => instance,
        }
    }
}

#[cfg(test)]
mod tests;
