//! Faults, injected directly or by a plan scheduled on event counts.
//!
//! A state change (an instance lags, the log is compacted) takes effect immediately; a rule applies to later
//! requests that match it. Nothing here reads a clock, so fault sequences are reproducible.

use std::collections::VecDeque;

use weir_core::ResourceVersion;

use crate::catalog::ResourceId;
use crate::instance::InstanceLag;
use crate::json::Node;
use crate::release::Release;
use crate::seed::Seed;

/// Zero-based index of an apiserver instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceId(pub usize);

/// An injectable fault.
#[derive(Debug, Clone)]
pub enum Fault {
    /// Sets how far an instance lags behind the log.
    Pace(InstanceId, InstanceLag),
    /// Ends all watches of an instance cleanly.
    EndStreams(InstanceId),
    /// Aborts all watches of an instance.
    CutStreams(InstanceId),
    /// Restarts an instance: its watches are aborted, and watches from older revisions get 410.
    Restart(InstanceId),
    /// Restarts an instance as another Kubernetes release.
    Release(InstanceId, Release),
    /// Discards an instance's watch history for a resource.
    ForgetHistory(InstanceId, ResourceId),
    /// Drops the next event of a resource from an instance's watches.
    LoseNext(InstanceId, ResourceId),
    /// Compacts the log up to its current revision.
    Compact,
    /// Takes a backup of the log.
    Backup,
    /// Restores the latest backup and restarts all instances.
    Restore,
    /// Adds a default to the objects of a custom resource that lack the field, without changing their
    /// revisions. The resource's watches end and its watch history is discarded.
    AddDefault {
        /// The custom resource.
        resource: ResourceId,
        /// Path of the field.
        path: Vec<String>,
        /// The value.
        value: Node,
    },
    /// Adds a rule for later requests to an instance.
    Rule(InstanceId, Rule),
    /// Freezes or unfreezes an instance. While frozen, it accepts requests but sends nothing.
    Freeze(InstanceId, Frozen),
    /// Stalls or resumes an instance's watches of one resource.
    Mute(InstanceId, ResourceId, Frozen),
    /// Limits an instance's matching response bodies to this many bytes per second; `None` removes the limit.
    Throttle(InstanceId, RequestFilter, Option<u32>),
}

/// Whether an instance is suspended, like a process after SIGSTOP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Frozen {
    /// Suspended.
    Yes,
    /// Running.
    No,
}

/// Selects the requests that a rule matches.
#[derive(Debug, Clone, Default)]
pub struct RequestFilter {
    /// Only this authorization verb (`list`, `watch`, `get`, `create` …).
    pub verb: Option<&'static str>,
    /// Only this resource.
    pub resource: Option<ResourceId>,
}

/// A fault applied to future requests.
#[derive(Debug, Clone)]
pub struct Rule {
    /// The requests to match.
    pub fits: RequestFilter,
    /// Number of requests to affect.
    pub times: u32,
    /// The effect on each.
    pub effect: Effect,
}

/// The effect of a rule on a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Responds with an error of this status code (401, 429, 500 …).
    Refuse(u16),
    /// Responds with 429, as while the resource's watch cache is initializing.
    NotReady,
    /// Aborts a watch after this many events.
    CutAfter(u32),
    /// Ends a watch cleanly after this many events.
    EndAfter(u32),
    /// Accepts a watch and sends only an ERROR event with this code and `retryAfterSeconds`.
    FailWith(u16, u32),
    /// Splits a watch's body into chunks of this many bytes, regardless of event boundaries.
    InPieces(usize),
    /// Aborts the body of a list or get after this many bytes.
    TruncateAt(usize),
    /// Adds an unknown field to a list's metadata, as a future release might.
    SayMore,
    /// Sends a watch event of an unknown type (`SYNCED`) after the first batch of changes.
    SaySynced,
}

/// How an instance treats SelfSubjectReviews.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum UserLookups {
    /// They get a response.
    #[default]
    Served,
    /// They wait.
    Held,
    /// They get this status code.
    Refused(u16),
}

/// The fault rules active on one instance.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rules {
    rules: Vec<Rule>,
    pub(crate) lose_next: Vec<ResourceId>,
    pub(crate) is_frozen: bool,
    /// The check of `/readyz` that fails.
    pub(crate) failing_check: Option<&'static str>,
    /// The `authorization-mode` that `/flagz` shows. Without one, the path does not exist.
    pub(crate) shown_authorizers: Option<&'static str>,
    /// The `authorization-config` that `/flagz` shows.
    pub(crate) shown_authorization_config: &'static str,
    /// Whether reviews wait, as for an admission webhook that hangs.
    pub(crate) holds_reviews: bool,
    pub(crate) user_lookups: UserLookups,
    /// Counts how often the open watches have been made to hang.
    pub(crate) hangs: u64,
    /// Whether bookmarks name the next revision, whose event is still to come.
    pub(crate) has_early_bookmarks: bool,
    /// The status with which a gateway answers every new request.
    pub(crate) gateway_status: Option<http::StatusCode>,
    pub(crate) muted: Vec<ResourceId>,
    throttled: Option<(RequestFilter, u32)>,
}

/// A schedule of faults, each due after a given number of events.
#[derive(Debug, Clone, Default)]
pub struct FaultPlan {
    due: VecDeque<(u64, Fault)>,
}

/// Parameters of a random fault plan.
#[derive(Debug, Clone)]
pub struct PlanShape {
    /// Number of instances.
    pub instances: usize,
    /// Resources that faults may target.
    pub resources: Vec<ResourceId>,
    /// Faults are scheduled within this many events.
    pub events: u64,
    /// Number of faults.
    pub faults: usize,
}

impl RequestFilter {
    /// Matches every request for a resource.
    pub fn resource(resource: ResourceId) -> Self {
        Self { verb: None, resource: Some(resource) }
    }

    /// Matches every request with a verb.
    pub fn verb(verb: &'static str) -> Self {
        Self { verb: Some(verb), resource: None }
    }

    /// Matches every request with a verb for a resource.
    pub fn both(verb: &'static str, resource: ResourceId) -> Self {
        Self { verb: Some(verb), resource: Some(resource) }
    }

    fn covers(&self, verb: &str, resource: Option<ResourceId>) -> bool {
        self.verb.is_none_or(|own| own == verb) && (self.resource.is_none() || self.resource == resource)
    }
}

impl Rules {
    pub(crate) fn add(&mut self, rule: Rule) {
        self.rules.push(rule);
    }

    pub(crate) fn throttle(&mut self, filter: RequestFilter, bytes_per_second: Option<u32>) {
        self.throttled = bytes_per_second.map(|rate| (filter, rate));
    }

    pub(crate) fn is_throttled(&self) -> bool {
        self.throttled.is_some()
    }

    /// The response rate limit for a request, if any.
    pub(crate) fn bytes_per_second(&self, verb: &str, resource: Option<ResourceId>) -> Option<u32> {
        self.throttled.as_ref().filter(|(filter, _)| filter.covers(verb, resource)).map(|(_, rate)| *rate)
    }

    /// Consumes one use of the first matching rule whose effect `select` accepts, and returns
    /// its result.
    pub(crate) fn take<T>(
        &mut self,
        verb: &str,
        resource: Option<ResourceId>,
        select: impl Fn(Effect) -> Option<T>,
    ) -> Option<T> {
        let is_match = |rule: &&mut Rule| rule.fits.covers(verb, resource) && select(rule.effect).is_some();
        let rule = self.rules.iter_mut().find(is_match)?;
        rule.times = rule.times.saturating_sub(1);
        let selected = select(rule.effect);
        self.rules.retain(|rule| rule.times > 0);
        selected
    }

    /// Consumes one use of a matching rule with effect `expected`. Returns whether there was one.
    pub(crate) fn take_one(&mut self, verb: &str, resource: Option<ResourceId>, expected: Effect) -> bool {
        self.take(verb, resource, |effect| (effect == expected).then_some(())).is_some()
    }
}

impl FaultPlan {
    /// Creates a plan from faults and the event counts at which they are due.
    pub(crate) fn new(faults: impl IntoIterator<Item = (u64, Fault)>) -> Self {
        let mut due: Vec<_> = faults.into_iter().collect();
        due.sort_by_key(|(at, _)| *at);
        Self { due: due.into() }
    }

    /// Generates a plan from a seed. It never drops events, because no client can recover from that.
    pub fn random(seed: &mut Seed, shape: &PlanShape) -> Self {
        let faults = (0..shape.faults).filter_map(|_| {
            let at = seed.below(usize::try_from(shape.events).unwrap_or(usize::MAX)) as u64;
            random_fault(seed, shape).map(|fault| (at, fault))
        });
        Self::new(faults)
    }

    /// Removes and returns the next fault that is due after `events` events.
    pub(crate) fn next_due(&mut self, events: u64) -> Option<Fault> {
        self.due.front().filter(|(at, _)| *at <= events)?;
        self.due.pop_front().map(|(_, fault)| fault)
    }
}

fn random_fault(seed: &mut Seed, shape: &PlanShape) -> Option<Fault> {
    let instance = InstanceId(seed.below(shape.instances));
    let resource = *seed.pick(&shape.resources)?;
    let count = u32::try_from(seed.below(20)).unwrap_or(0);
    let rule = |verb, effect| {
        Some(Fault::Rule(
            instance,
            Rule { fits: RequestFilter::both(verb, resource), times: 1 + count % 3, effect },
        ))
    };
    match seed.below(13) {
        0 => Some(Fault::Pace(instance, InstanceLag::Behind(u64::from(count)))),
        1 => Some(Fault::Pace(instance, InstanceLag::Current)),
        2 => Some(Fault::EndStreams(instance)),
        3 => Some(Fault::Restart(instance)),
        4 => Some(Fault::ForgetHistory(instance, resource)),
        5 => Some(Fault::Compact),
        6 => rule("watch", Effect::CutAfter(count)),
        7 => rule("watch", Effect::EndAfter(count)),
        8 => rule("list", Effect::TruncateAt(100 * count as usize)),
        9 => Some(Fault::CutStreams(instance)),
        10 => rule("watch", Effect::NotReady),
        11 => rule("list", Effect::Refuse(if count.is_multiple_of(2) { 429 } else { 500 })),
        _ => rule("watch", Effect::Refuse(if count.is_multiple_of(2) { 429 } else { 401 })),
    }
}

/// A change to the log other than an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogDisruption {
    /// Revisions below this one became unreadable.
    Compacted(ResourceVersion),
    /// A backup was restored; the log continued from this revision as a new history.
    Restored(ResourceVersion),
    /// Objects of a resource were rewritten without changing their revisions.
    Rewritten(ResourceId),
}
