//! Estimates the work that would move from the apiserver to weir, and the work that weir would add.
//!
//! Metrics do not name clients. The control plane's part follows from the number of changes, and the
//! kubelets' part from the watches that only they have.

use weir_reads::rules::{BUSY_ADVANCES, DEFAULT_DIRECT_READS, MAX_EVENT_DELAY, PAUSE_PER_WATCH, SHARED_GETS};

use super::counts::{Counter, Counts};
use super::event_costs::WEIR_PER_SAVED;
use super::events::EventReads;
use super::interval::Interval;
use super::lists::DividedLists;
use super::names::{EVENTS, RUNTIME_CLASSES};
use super::weights::{WEIR_HANDSHAKE, Weights};
use super::work::Work;

/// The controller manager and the scheduler stay direct, and each may get a change. So do each apiserver's own
/// informers.
const CONTROLLERS: f64 = 2.0;
/// The interval of a forwarder's health checks in `haproxy.cfg`.
pub(super) const CHECK_SECONDS: f64 = 15.0;
/// weir's time is taken to be at most so many times its estimate. The weights are those of a process that has its
/// cores to itself, and in a whole cluster a delivery has cost 1.9 times its weight.
const WEIR_MARGIN: f64 = 2.0;

/// A way to install weir.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Setup {
    /// As in the example `kubeadm.yaml`, with local authorization. Secrets are mirrored too.
    AllMoved,
    /// As in the example `managed.yaml`, if it cannot authorize locally.
    KubeletsDirect,
}

/// The effect of a setup over the interval, in the microseconds of the weights.
#[derive(Default)]
pub(super) struct Effect {
    /// The apiserver's time that is saved, less the time of weir's own requests. It can be negative.
    pub(super) saved: f64,
    /// The apiserver's time for reads that weir serves to some clients only, and that is not part of `saved`.
    pub(super) uncertain: f64,
    /// weir's own time.
    pub(super) weir: f64,
    pub(super) weir_at_most: f64,
}

impl Effect {
    fn new(saved: f64, weir: f64) -> Self {
        Self { saved, uncertain: 0.0, weir, weir_at_most: weir * WEIR_MARGIN }
    }

    /// Adds a share of another effect.
    fn add(&mut self, share: f64, other: &Self) {
        self.saved += share * other.saved;
        self.uncertain += share * other.uncertain;
        self.weir += share * other.weir;
        self.weir_at_most += share * other.weir_at_most;
    }
}

/// A setup under the load of an interval.
pub(super) struct Estimate<'a> {
    pub(super) setup: Setup,
    pub(super) interval: &'a Interval,
    pub(super) work: &'a [Work<'a>],
    pub(super) weights: &'a Weights,
}

impl<'a> Estimate<'a> {
    /// Returns the effect, and the resource with the largest saving.
    pub(super) fn total(&self) -> (Effect, &'a str) {
        let direct_read_share = self.direct_read_share();
        let mut total = self.of_running();
        let mut largest = 0.0;
        let mut main_resource = "";
        for work in self.work {
            let mut effect = self.of_passing(work);
            if work.resource == EVENTS {
                effect.add(1.0, &self.of_events());
            } else if self.mirrors(work.resource) {
                effect.add(1.0, &self.of_mirror(work, direct_read_share));
            }
            total.add(1.0, &effect);
            if effect.saved > largest {
                largest = effect.saved;
                main_resource = work.resource;
            }
        }
        (total, main_resource)
    }

    /// The idle processes, the forwarders' checks, and the connections of nodes that start.
    fn of_running(&self) -> Effect {
        let Weights { apiserver, weir, .. } = self.weights;
        let Interval { seconds, counts, .. } = self.interval;
        let process_seconds = self.processes() * seconds;
        // A node has one for kube-proxy, and one for the kubelet if that moves.
        let forwarders_per_node = if self.setup == Setup::AllMoved { 2.0 } else { 1.0 };
        let checks = forwarders_per_node * self.interval.kubelets() * seconds / CHECK_SECONDS;
        let started_nodes = counts.get(RUNTIME_CLASSES, Counter::StreamingLists)
            + counts.get(RUNTIME_CLASSES, Counter::Lists);
        let handshakes = checks + forwarders_per_node * started_nodes;
        Effect::new(
            -process_seconds * weir.idle_requests * apiserver.get,
            process_seconds * weir.idle_second + handshakes * WEIR_HANDSHAKE + checks * weir.passed_request,
        )
    }

    fn of_passing(&self, work: &Work<'_>) -> Effect {
        let requests = match self.setup {
            Setup::AllMoved => work.passed_requests() + work.credential_requests(),
            // Nearly all tokens, reviews, leases and new Events are those of kubelets and the control plane.
            Setup::KubeletsDirect if work.resource == EVENTS || !self.mirrors(work.resource) => 0.0,
            Setup::KubeletsDirect => {
                work.passed_requests()
                    * self.moved_share(work.resource, &self.interval.open, Counter::Watches)
            }
        };
        Effect::new(0.0, requests * self.weights.weir.passed_request)
    }

    fn of_mirror(&self, work: &Work<'_>, direct_read_share: f64) -> Effect {
        let Weights { apiserver, weir, .. } = self.weights;
        let Interval { counts, open, seconds, .. } = self.interval;
        let control_plane = CONTROLLERS + self.interval.apiservers as f64;
        let watch_share = self.moved_share(work.resource, open, Counter::Watches);
        let deliveries = (work.deliveries - control_plane * work.changes).max(0.0) * watch_share;
        // Each process watches the resource itself, unless no client reads it.
        let is_read = deliveries > 0.0 || work.lists.served.requests > 0.0;
        let feed_deliveries = if is_read { self.processes() * work.changes } else { 0.0 };
        let batch = self.events_per_write(work, deliveries);
        let mut effect = Effect::new(
            (deliveries - feed_deliveries) * work.delivery_weight(apiserver),
            deliveries * weir.delivery.in_batch_of(batch, work.event_bytes) + feed_deliveries * weir.change(),
        );
        let opening_share = self.moved_share(work.resource, counts, Counter::Watches);
        effect.add(opening_share, &self.of_opening(work, direct_read_share));
        effect.add(self.moved_share(work.resource, counts, Counter::Lists), &self.of_lists(work));
        if work.changes >= BUSY_ADVANCES.per_second() * seconds
            && work.gets >= SHARED_GETS.per_second() * seconds
        {
            effect.uncertain += watch_share * work.get_time(apiserver);
        }
        effect
    }

    /// The start of watches. weir sends a probe or a direct read for each streaming list.
    fn of_opening(&self, work: &Work<'_>, direct_read_share: f64) -> Effect {
        let Weights { apiserver, weir, .. } = self.weights;
        let reviews = self.reviews(work.opened_watches);
        let direct_reads = work.named_streaming_lists * direct_read_share;
        Effect::new(
            work.opening_time(apiserver) - direct_reads * apiserver.list - reviews * apiserver.review,
            work.opened_watches * weir.watch
                + work.initial_events * weir.initial_event
                + (work.streaming_lists + reviews) * weir.passed_request,
        )
    }

    fn of_lists(&self, work: &Work<'_>) -> Effect {
        let Weights { apiserver, weir, .. } = self.weights;
        let DividedLists { served, proofs, uncertain } = work.lists;
        let reviews = self.reviews(served.requests);
        let effect = Effect::new(
            served.time(apiserver) - proofs * apiserver.list - reviews * apiserver.review,
            served.requests * weir.watch
                + (served.objects + uncertain.objects) * weir.initial_event
                + (proofs + reviews) * weir.passed_request,
        );
        Effect { uncertain: uncertain.time(apiserver), ..effect }
    }

    /// The readers of Events are pods, which move in either setup. Each read may need a probe.
    fn of_events(&self) -> Effect {
        let reads = EventReads::new(self.interval);
        if !reads.is_sustained() {
            return Effect::default();
        }
        let weir = &self.weights.weir;
        let effect = Effect::new(
            reads.saved_time(self.processes()),
            reads.requests() * (weir.watch + weir.passed_request)
                + self.processes() * reads.writes * weir.change(),
        );
        Effect { weir_at_most: effect.weir_at_most.max(effect.saved * WEIR_PER_SAVED), ..effect }
    }

    /// The events that reach a watch during one pause of its hub share a write.
    fn events_per_write(&self, work: &Work<'_>, deliveries: f64) -> f64 {
        let watches_per_hub = deliveries / work.changes.max(1.0) / self.processes();
        let pause = (watches_per_hub * PAUSE_PER_WATCH.as_secs_f64()).min(MAX_EVENT_DELAY.as_secs_f64());
        let watches = self.interval.open.get(work.resource, Counter::Watches).max(1.0);
        let events_per_watch = (work.deliveries / watches).min(work.changes);
        (events_per_watch / self.interval.seconds * pause).max(1.0)
    }

    /// A streaming list of one object takes its first state from a direct read, while the budget for those lasts.
    fn direct_read_share(&self) -> f64 {
        let budget = f64::from(DEFAULT_DIRECT_READS) * self.processes() * self.interval.seconds;
        let wanted: f64 = self.work.iter().map(|work| work.named_streaming_lists).sum();
        (budget / wanted.max(1.0)).min(1.0)
    }

    /// The access reviews for so many reads.
    fn reviews(&self, reads: f64) -> f64 {
        if self.setup == Setup::AllMoved { 0.0 } else { reads }
    }

    fn processes(&self) -> f64 {
        match self.setup {
            Setup::AllMoved => 2.0,
            Setup::KubeletsDirect => 3.0,
        }
    }

    fn mirrors(&self, resource: &str) -> bool {
        match resource {
            "" | "leases.coordination.k8s.io" => false,
            "secrets" => self.setup == Setup::AllMoved,
            _ => true,
        }
    }

    /// The share of a resource's watches or lists that would go to weir.
    fn moved_share(&self, resource: &str, counts: &Counts, reads: Counter) -> f64 {
        if self.setup == Setup::AllMoved {
            return 1.0;
        }
        let of_kubelets = match resource {
            "configmaps" => {
                return 1.0 - self.interval.open.share_of_watches(resource, Counter::NamedWatches);
            }
            // Each kubelet reads each of these as often as RuntimeClasses.
            "pods"
            | "nodes"
            | "services"
            | "csidrivers.storage.k8s.io"
            | RUNTIME_CLASSES
            | "podcertificaterequests.certificates.k8s.io" => counts.get(RUNTIME_CLASSES, reads),
            _ => 0.0,
        };
        1.0 - (of_kubelets / counts.get(resource, reads).max(1.0)).min(1.0)
    }
}
