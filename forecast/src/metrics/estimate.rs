//! Estimates the work that mirrors could take over in a setup, and the work that weir would add.
//!
//! Each time is a count from the metrics or from weir's rules, multiplied by a measured weight. Where reads may share a
//! probe or an access review, each is taken to need its own. These costs are missing, since no metric counts them: a
//! mirror's first list, the authentication of a new client, and the forwarders' own CPU time.

use weir_reads::rules::{BUSY_ADVANCES, MAX_DIRECT_OBJECTS, MAX_EVENT_DELAY, PAUSE_PER_WATCH, SHARED_GETS};

use super::counts::{Counter, Counts};
use super::events::EventReads;
use super::interval::Interval;
use super::lists::DividedLists;
use super::names::{EVENTS, RUNTIME_CLASSES};
use super::setup::Setup;
use super::weights::Weights;
use super::work::Work;

/// The interval of a forwarder's health checks in `haproxy.cfg`.
pub(super) const CHECK_SECONDS: f64 = 15.0;
/// The default of `--recheck-interval`, after which weir authorizes an open watch again.
pub(super) const RECHECK_SECONDS: f64 = 300.0;

/// The effect of a setup over the interval, in the microseconds of the weights.
#[derive(Default)]
pub(super) struct Effect {
    /// The apiserver's time for the reads that mirrors could serve.
    pub(super) movable: f64,
    /// The part of `movable` that weir serves to some clients only.
    pub(super) uncertain: f64,
    /// The apiserver's time for weir's own watches, probes, reviews and direct reads.
    pub(super) added: f64,
    /// weir's own time.
    pub(super) weir: f64,
}

impl Effect {
    /// The saving if weir serves all uncertain reads. It can be negative.
    pub(super) fn saved_at_best(&self) -> f64 {
        self.movable - self.added
    }

    /// The saving if weir serves no uncertain read. It can be negative.
    pub(super) fn saved(&self) -> f64 {
        self.saved_at_best() - self.uncertain
    }

    /// Adds a share of another effect.
    fn add(&mut self, share: f64, other: &Self) {
        self.movable += share * other.movable;
        self.uncertain += share * other.uncertain;
        self.added += share * other.added;
        self.weir += share * other.weir;
    }
}

/// A setup under the load of an interval.
pub(super) struct Estimate<'a> {
    pub(super) setup: Setup,
    pub(super) interval: &'a Interval,
    pub(super) work: &'a [Work<'a>],
    pub(super) weights: &'a Weights,
}

impl Estimate<'_> {
    pub(super) fn total(&self) -> Effect {
        let mut total = self.of_running();
        for work in self.work {
            total.add(1.0, &self.of_resource(work));
        }
        total
    }

    pub(super) fn of_resource(&self, work: &Work<'_>) -> Effect {
        let mut effect = match work.resource {
            EVENTS => self.of_events(work),
            resource if self.setup.mirrors(resource) => self.of_mirror(work),
            _ => Effect::default(),
        };
        effect.weir += self.passed_requests(work) * self.weights.weir.passed_request;
        effect
    }

    /// The idle processes, the forwarders' checks, and the connections of nodes that start.
    fn of_running(&self) -> Effect {
        let Weights { apiserver, weir, .. } = self.weights;
        let Interval { seconds, counts, .. } = self.interval;
        let process_seconds = self.setup.processes() * seconds;
        let started_nodes = counts.get(RUNTIME_CLASSES, Counter::StreamingLists)
            + counts.get(RUNTIME_CLASSES, Counter::Lists);
        let checks = self.interval.kubelets() * seconds / CHECK_SECONDS;
        let connections = self.setup.forwarders_per_node() * (checks + started_nodes);
        Effect {
            added: process_seconds * weir.idle_requests * apiserver.get,
            weir: process_seconds * weir.idle_second + connections * weir.connection,
            ..Effect::default()
        }
    }

    fn passed_requests(&self, work: &Work<'_>) -> f64 {
        match self.setup {
            Setup::AllMoved => work.passed_requests() + work.credential_requests(),
            // Nearly all tokens, reviews, leases and new Events are those of kubelets and the control plane.
            _ if work.resource == EVENTS => work.lists.uncertain.requests,
            _ if !self.setup.mirrors(work.resource) => 0.0,
            _ => work.passed_requests() * self.moved_share(work, &self.interval.open, Counter::Watches),
        }
    }

    fn of_mirror(&self, work: &Work<'_>) -> Effect {
        let Interval { counts, open, seconds, .. } = self.interval;
        let watch_share = self.moved_share(work, open, Counter::Watches);
        let list_share = self.moved_share(work, counts, Counter::Lists);
        let deliveries =
            (work.deliveries - self.interval.control_plane() * work.changes).max(0.0) * watch_share;
        let mut effect = self.of_deliveries(work, deliveries);
        if deliveries > 0.0 || list_share * work.lists.served.requests > 0.0 {
            effect.add(1.0, &self.of_feeds(work, work.changes));
        }
        effect.add(watch_share, &self.of_rechecks(work));
        effect.add(self.moved_share(work, counts, Counter::Watches), &self.of_opening(work));
        effect.add(list_share, &self.of_lists(work));
        if work.changes >= BUSY_ADVANCES.per_second() * seconds
            && work.gets >= SHARED_GETS.per_second() * seconds
        {
            let gets = work.get_time(&self.weights.apiserver);
            effect.add(watch_share, &Effect { movable: gets, uncertain: gets, ..Effect::default() });
        }
        effect
    }

    fn of_deliveries(&self, work: &Work<'_>, deliveries: f64) -> Effect {
        let batch = self.events_per_write(work, deliveries);
        Effect {
            movable: deliveries * work.delivery_weight(&self.weights.apiserver),
            weir: deliveries * self.weights.weir.delivery.in_batch_of(batch, work.event_bytes),
            ..Effect::default()
        }
    }

    /// Each process watches the resource itself.
    fn of_feeds(&self, work: &Work<'_>, changes: f64) -> Effect {
        let deliveries = self.setup.processes() * changes;
        Effect {
            added: deliveries * work.delivery_weight(&self.weights.apiserver),
            weir: deliveries * self.weights.weir.change,
            ..Effect::default()
        }
    }

    fn of_rechecks(&self, work: &Work<'_>) -> Effect {
        let watches = self.interval.open.get(work.resource, Counter::Watches) - self.interval.control_plane();
        self.of_requests(0.0, watches.max(0.0) * self.interval.seconds / RECHECK_SECONDS)
    }

    /// The start of watches. A streaming list needs a probe, or if it is small a direct read of its objects.
    fn of_opening(&self, work: &Work<'_>) -> Effect {
        let Weights { apiserver, weir, .. } = self.weights;
        let mut effect = self.of_requests(work.streaming_lists, work.opened_watches);
        if work.initial_events <= work.streaming_lists * MAX_DIRECT_OBJECTS as f64 {
            effect.added += work.initial_events * apiserver.listed_object;
        }
        effect.movable += work.opening_time(apiserver);
        effect.weir += work.opened_watches * weir.watch + work.initial_events * weir.initial_event;
        effect
    }

    fn of_lists(&self, work: &Work<'_>) -> Effect {
        let Weights { apiserver, weir, .. } = self.weights;
        let DividedLists { served, proofs, uncertain } = work.lists;
        let mut effect = self.of_requests(proofs, served.requests);
        effect.movable += served.time(apiserver) + uncertain.time(apiserver);
        effect.uncertain += uncertain.time(apiserver);
        effect.weir +=
            served.requests * weir.watch + (served.objects + uncertain.objects) * weir.initial_event;
        effect
    }

    /// The readers of Events are pods, which move in every setup. A read's probe costs as much as its request did.
    fn of_events(&self, work: &Work<'_>) -> Effect {
        let Weights { apiserver, weir, .. } = self.weights;
        let reads = EventReads::new(self.interval, apiserver);
        if !reads.starts_mirror() {
            return Effect::default();
        }
        let mut effect = self.of_deliveries(work, work.deliveries);
        effect.add(1.0, &self.of_feeds(work, reads.writes));
        effect.add(1.0, &self.of_rechecks(work));
        effect.add(1.0, &self.of_requests(0.0, reads.requests()));
        effect.movable += reads.movable_time();
        effect.uncertain += reads.uncertain_time();
        effect.added += self.setup.processes() * reads.writes * apiserver.decoded_by_watch;
        effect.weir += reads.requests() * (weir.watch + weir.passed_request);
        effect
    }

    /// weir's requests for so many probes and authorizations.
    fn of_requests(&self, probes: f64, authorizations: f64) -> Effect {
        let Weights { apiserver, weir, .. } = self.weights;
        let reviews = self.setup.reviews(authorizations);
        Effect {
            added: probes * apiserver.list + reviews * apiserver.review,
            weir: (probes + reviews) * weir.passed_request,
            ..Effect::default()
        }
    }

    /// The events that reach a watch during one pause of its hub share a write.
    fn events_per_write(&self, work: &Work<'_>, deliveries: f64) -> f64 {
        let watches_per_hub = deliveries / work.changes.max(1.0) / self.setup.processes();
        let pause = (watches_per_hub * PAUSE_PER_WATCH.as_secs_f64()).min(MAX_EVENT_DELAY.as_secs_f64());
        let watches = self.interval.open.get(work.resource, Counter::Watches).max(1.0);
        let events_per_watch = (work.deliveries / watches).min(work.changes);
        (events_per_watch / self.interval.seconds * pause).max(1.0)
    }

    fn moved_share(&self, work: &Work<'_>, counts: &Counts, reads: Counter) -> f64 {
        self.setup.moved_share(work.resource, self.interval, counts, reads)
    }
}
