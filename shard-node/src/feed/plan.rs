//! Decides a feed's next step: which instance to read, and whether to resume its watch or relist. It does no
//! I/O, so the rules can be tested without an upstream.
//!
//! A 410 does not trigger an immediate relist: a restarted apiserver returns 410 for every older revision
//! while another instance can still serve it. An (instance, revision) pair that returned 410 is not retried
//! until the feed has made progress.
//!
//! Behind a single address, a feed retries a 410 on a few new connections, since another instance may have
//! the events, and then relists. If several attempts in a row have failed before the 410, all apiservers were
//! away, and the feed relists at once.

use std::collections::BTreeSet;
use std::time::Duration;

use weir_core::ResourceVersion;

/// The initial backoff.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
/// The maximum backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// While failures cost upstream little, every instance is tried within this time, so that events resume soon
/// after an outage.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(2);
/// After a failed list the backoff may grow to this multiple of the list's duration.
const LIST_BACKOFF_FACTOR: u32 = 10;
/// How many more connections to a single address are tried after a 410. With two apiservers behind a load
/// balancer that picks at random, all six reach the same one once in 64 times.
const MAX_BALANCER_RETRIES: u32 = 5;
/// No such retry starts later than this after the first 410. If all apiservers have restarted, every client waits for the list.
const BALANCER_RETRY_TIME: Duration = Duration::from_secs(2);
/// After this many failures in a row, which take about 3 s, no apiserver is left behind the address. A retry would then reach one
/// that has just started too, and make it compare the mirror once more.
const OUTAGE_FAILURES: u32 = 5;
/// How long 403s must persist before they count. Those of a starting apiserver do not get here, once `/readyz` has shown the
/// start. That can take 3 s.
const FORBIDDEN_TIMEOUT: Duration = Duration::from_secs(5);

/// One of upstream's instances, in the order of the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct InstanceIndex(pub usize);

/// A feed's next action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FeedStep {
    /// Watch from this position.
    Watch {
        /// The instance to watch.
        instance: InstanceIndex,
        /// Exclusive start.
        after: ResourceVersion,
    },
    /// List, and watch from there.
    List {
        /// The instance to list from.
        instance: InstanceIndex,
    },
}

/// A feed's position and the failure state of each upstream instance.
#[derive(Clone, Debug)]
pub(crate) struct FeedPlan {
    instances: usize,
    current: InstanceIndex,
    goal: ReadGoal,
    /// Whether no watch gets past the position.
    is_stuck: bool,
    expired: BTreeSet<(InstanceIndex, ResourceVersion)>,
    /// The instances that are not ready, while another one is.
    avoided: BTreeSet<InstanceIndex>,
    failures: u32,
    /// Connections that were tried again after a 410, since a watch last worked.
    balancer_retries: u32,
    /// The time of the first of those.
    retrying_since: Duration,
    /// The failures since a watch last worked, even without an event.
    failures_without_watch: u32,
    /// The instances that have returned 404 since the resource was last served.
    not_found: BTreeSet<InstanceIndex>,
    /// The instances whose release differs from the one that serialized the content; `tried` holds those that
    /// have failed since that was found.
    other_release: BTreeSet<InstanceIndex>,
    tried: BTreeSet<InstanceIndex>,
    forbidden: Option<ForbiddenRun>,
}

/// A run of 403s during which no instance has allowed the read.
#[derive(Clone, Copy, Debug)]
struct ForbiddenRun {
    since: Duration,
    /// The number of failures before the first 403.
    before: u32,
    /// The time of the latest 403.
    until: Duration,
}

/// The read that the feed needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadGoal {
    /// None, until a subscriber reports its position.
    Undecided,
    /// A list.
    List,
    /// A watch from this revision.
    Log(ResourceVersion),
}

impl FeedPlan {
    /// Creates the plan of an empty feed. It starts at instance `first`, so that feeds spread over the
    /// instances.
    pub(crate) fn new(instances: usize, first: usize) -> Self {
        let instances = instances.max(1);
        Self {
            instances,
            current: InstanceIndex(first % instances),
            goal: ReadGoal::Undecided,
            is_stuck: false,
            expired: BTreeSet::new(),
            avoided: BTreeSet::new(),
            failures: 0,
            balancer_retries: 0,
            retrying_since: Duration::ZERO,
            failures_without_watch: 0,
            not_found: BTreeSet::new(),
            other_release: BTreeSet::new(),
            tried: BTreeSet::new(),
            forbidden: None,
        }
    }

    /// Adopts the current number of instances. If it has changed, an index may mean another instance, so what is known
    /// about each is dropped.
    pub(super) fn set_instances(&mut self, instances: usize) {
        if instances != self.instances {
            *self = Self { goal: self.goal, ..Self::new(instances, self.current.0) };
        }
    }

    /// Sets the instances that no step may use.
    pub(super) fn set_avoided(&mut self, avoided: BTreeSet<InstanceIndex>) {
        self.avoided = avoided;
    }

    /// The next step; `None` until the starting point is known.
    pub(crate) fn next(&self) -> Option<FeedStep> {
        let order = (0..self.instances).map(|i| InstanceIndex((self.current.0 + i) % self.instances));
        let mut usable = order.filter(|instance| !self.avoided.contains(instance));
        let list = FeedStep::List { instance: usable.clone().next().unwrap_or(self.current) };
        let after = match self.goal {
            ReadGoal::Undecided => return None,
            ReadGoal::List => return Some(list),
            ReadGoal::Log(_) if self.is_stuck => return Some(list),
            ReadGoal::Log(after) => after,
        };
        let with_log = usable.find(|instance| !self.expired.contains(&(*instance, after)));
        Some(with_log.map_or(list, |instance| FeedStep::Watch { instance, after }))
    }

    /// Starts an empty feed with a watch, because a subscriber has everything up to `after`.
    pub(crate) fn begin_at(&mut self, after: ResourceVersion) {
        self.goal = ReadGoal::Log(after);
    }

    /// Starts an empty feed with a list.
    pub(crate) fn begin_with_list(&mut self) {
        self.goal = ReadGoal::List;
    }

    /// Records that `instance` has delivered everything up to `at`.
    pub(crate) fn on_progress(&mut self, instance: InstanceIndex, at: ResourceVersion) {
        self.current = instance;
        if self.goal != ReadGoal::Log(at) {
            self.expired.clear();
        }
        self.goal = ReadGoal::Log(at);
        self.is_stuck = false;
        self.failures = 0;
        self.on_watch_worked();
        self.on_served();
    }

    /// Records that an instance serves the resource.
    pub(crate) fn on_served(&mut self) {
        self.not_found.clear();
        self.other_release.clear();
        self.tried.clear();
        self.forbidden = None;
    }

    /// Records that an instance runs a different release from the one that serialized the content. Returns
    /// true if the plan moves to an instance that may have both that release and the log. Each is tried once
    /// more before the new release is accepted.
    pub(crate) fn on_another_release(&mut self, instance: InstanceIndex) -> bool {
        let Some(after) = self.position() else { return false };
        self.other_release.insert(instance);
        let may_serve = |candidate: &InstanceIndex| {
            !self.other_release.contains(candidate)
                && !self.tried.contains(candidate)
                && !self.avoided.contains(candidate)
                && !self.expired.contains(&(*candidate, after))
        };
        let others = (1..self.instances).map(|i| InstanceIndex((instance.0 + i) % self.instances));
        let next = others.into_iter().find(may_serve);
        self.current = next.unwrap_or(self.current);
        next.is_some()
    }

    /// Records a response, even an error, that shows the resource exists. It may still be unreadable there.
    pub(crate) fn on_known(&mut self) {
        self.not_found.clear();
        self.forbidden = None;
    }

    /// Records a 403 from the instance that has just failed. `now` is the time since the feed started.
    pub(crate) fn on_forbidden(&mut self, now: Duration) {
        let before = self.failures.saturating_sub(1);
        self.forbidden.get_or_insert(ForbiddenRun { since: now, before, until: now }).until = now;
    }

    /// Records a 404 from an instance.
    pub(crate) fn on_unserved(&mut self, instance: InstanceIndex) {
        self.not_found.insert(instance);
    }

    /// Whether the resource, or weir's permission to read it, is gone: every instance has failed since it was
    /// last served, and those that responded said so. One instance is not enough, because it may not know the
    /// resource yet while another serves it.
    pub(crate) fn is_gone(&self) -> bool {
        let have_all_failed = |before: u32| {
            usize::try_from(self.failures.saturating_sub(before)).is_ok_and(|failed| failed >= self.instances)
        };
        let is_not_found = !self.not_found.is_empty() && have_all_failed(0);
        let is_forbidden = self.forbidden.is_some_and(|ForbiddenRun { since, before, until }| {
            until - since >= FORBIDDEN_TIMEOUT && have_all_failed(before)
        });
        is_not_found || is_forbidden
    }

    /// Records that the instance cannot serve a watch from `after`.
    pub(crate) fn on_expired(&mut self, instance: InstanceIndex, after: ResourceVersion) {
        self.expired.insert((instance, after));
    }

    /// Records that no instance can serve a watch from the position, so that the next step is a list.
    pub(super) fn on_stuck(&mut self) {
        self.is_stuck = true;
    }

    /// Records a failure and moves to the next instance. Returns the backoff, to which the caller applies
    /// jitter.
    pub(crate) fn on_failed(&mut self, instance: InstanceIndex) -> Duration {
        self.current = InstanceIndex((instance.0 + 1) % self.instances);
        self.failures = self.failures.saturating_add(1);
        self.failures_without_watch = self.failures_without_watch.saturating_add(1);
        if !self.other_release.is_empty() {
            self.tried.insert(instance);
        }
        // The backoff doubles per round over the instances, not per failure. `Backoff` cannot
        // express that.
        let rounds = self.failures / u32::try_from(self.instances).unwrap_or(1);
        MIN_BACKOFF.saturating_mul(1 << rounds.min(12)).min(MAX_BACKOFF)
    }

    /// The cap on the backoff that [`FeedPlan::on_failed`] returned, for an attempt that spent this long on a
    /// list.
    pub(super) fn max_backoff(&self, list_duration: Duration) -> Duration {
        let reconnect = RECONNECT_INTERVAL / u32::try_from(self.instances).unwrap_or(u32::MAX);
        reconnect.max(list_duration.saturating_mul(LIST_BACKOFF_FACTOR))
    }

    /// Replaces a list that a 410 forced by a watch on a new connection, a few times. A single address may be
    /// a load balancer, behind which another apiserver still has the log. Returns whether it did. `now` is the time since the
    /// feed started.
    pub(super) fn retry_behind_balancer(&mut self, now: Duration) -> bool {
        if self.balancer_retries == 0 {
            self.retrying_since = now;
        }
        let may_retry = self.instances == 1
            && self.position().is_some()
            && self.failures_without_watch < OUTAGE_FAILURES
            && self.balancer_retries < MAX_BALANCER_RETRIES
            && now - self.retrying_since < BALANCER_RETRY_TIME;
        if may_retry {
            self.balancer_retries += 1;
            self.expired.clear();
        }
        may_retry
    }

    /// Records that a watch has worked, perhaps without an event, so that the next 410 gets its own retries.
    pub(super) fn on_watch_worked(&mut self) {
        self.balancer_retries = 0;
        self.failures_without_watch = 0;
    }

    /// Resets the plan after upstream's history was rolled back.
    pub(crate) fn on_restored(&mut self) {
        self.goal = ReadGoal::Undecided;
        self.is_stuck = false;
        self.expired.clear();
    }

    /// The revision up to which the feed has read.
    pub(crate) fn position(&self) -> Option<ResourceVersion> {
        match self.goal {
            ReadGoal::Log(after) => Some(after),
            ReadGoal::Undecided | ReadGoal::List => None,
        }
    }
}

impl FeedStep {
    /// The instance to read from.
    pub(crate) fn instance(self) -> InstanceIndex {
        match self {
            Self::Watch { instance, .. } | Self::List { instance } => instance,
        }
    }
}

#[cfg(test)]
mod tests;
