//! Estimates the work that would move from the apiserver to weir, and the work that weir would add.
//!
//! Metrics do not name clients. The control plane's part follows from the number of changes, and the
//! kubelets' part from the watches that only they have.

use super::counts::{Counter, Counts};
use super::event_costs::WEIR_PER_SAVED;
use super::events::EventReads;
use super::interval::Interval;
use super::names::{EVENTS, RUNTIME_CLASSES};
use super::weights::Weights;
use super::work::Work;

/// The controller manager and the scheduler stay direct, and each may get a change. So do each apiserver's own
/// informers.
const CONTROLLERS: f64 = 2.0;
/// The default of `--direct-reads`.
const DIRECT_READS_PER_SECOND: f64 = 100.0;

/// A way to install weir.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Setup {
    /// As in the example `kubeadm.yaml`, with local authorization. Secrets are mirrored too.
    AllMoved,
    /// As in the example `managed.yaml`, if it cannot authorize locally.
    KubeletsDirect,
}

/// The effect of a setup over the interval, in the microseconds of the weights.
pub(super) struct Effect<'a> {
    /// The apiserver's time that is saved, less the time of weir's own requests. It can be negative.
    pub(super) saved: f64,
    /// weir's own time.
    pub(super) weir: f64,
    /// The resource with the largest saving.
    pub(super) main_resource: &'a str,
}

impl Setup {
    pub(super) fn effect<'a>(self, interval: &Interval, work: &[Work<'a>], weights: &Weights) -> Effect<'a> {
        let process_seconds = self.processes() * interval.seconds;
        let mut total = Effect {
            saved: -process_seconds * weights.weir.idle_requests * weights.apiserver.get,
            weir: process_seconds * weights.weir.idle_second,
            main_resource: "",
        };
        let direct_read_share = self.direct_read_share(interval, work);
        let mut largest = 0.0;
        for work in work {
            // Nearly all writes and gets of nodes are those of kubelets.
            if self == Self::AllMoved {
                total.weir += work.passed_requests() * weights.weir.passed_request;
            }
            let effect = match work.resource {
                EVENTS => self.effect_of_events(&EventReads::new(interval), weights),
                _ if self.mirrors(work.resource) => {
                    self.effect_of_mirror(interval, work, weights, direct_read_share)
                }
                _ => continue,
            };
            total.saved += effect.saved;
            total.weir += effect.weir;
            if effect.saved > largest {
                largest = effect.saved;
                total.main_resource = effect.main_resource;
            }
        }
        total
    }

    fn effect_of_mirror<'a>(
        self,
        interval: &Interval,
        work: &Work<'a>,
        weights: &Weights,
        direct_read_share: f64,
    ) -> Effect<'a> {
        let Weights { apiserver, weir, .. } = weights;
        let control_plane = CONTROLLERS + interval.apiservers as f64;
        let beyond_control_plane = (work.deliveries - control_plane * work.changes).max(0.0);
        let deliveries =
            beyond_control_plane * self.moved_share(work.resource, &interval.open, &interval.open);
        // Each process watches the resource itself, unless no client reads it.
        let feed_deliveries = if deliveries > 0.0 { self.processes() * work.changes } else { 0.0 };

        let listing_share = self.moved_share(work.resource, &interval.counts, &interval.open);
        let reads = work.opened_watches + work.cluster_lists;
        let reviews = if self == Self::AllMoved { 0.0 } else { reads };
        let direct_reads = work.named_streaming_lists * direct_read_share;
        let added_listing_time = direct_reads * apiserver.list + reviews * apiserver.review;
        let weir_listing_time =
            reads * weir.watch + (work.initial_events + work.listed_objects) * weir.initial_event;
        Effect {
            saved: (deliveries - feed_deliveries) * work.delivery_weight(apiserver)
                + listing_share * (work.servable_listing_time(apiserver) - added_listing_time),
            weir: (deliveries + feed_deliveries) * weir.delivery.at(work.event_bytes)
                + listing_share * weir_listing_time,
            main_resource: work.resource,
        }
    }

    /// The readers of Events are pods, which move in either setup.
    fn effect_of_events(self, reads: &EventReads, weights: &Weights) -> Effect<'static> {
        if !reads.is_sustained() {
            return Effect { saved: 0.0, weir: 0.0, main_resource: EVENTS };
        }
        let saved = reads.saved_time(self.processes());
        let exchanges = reads.requests() + self.processes() * reads.writes;
        let weir = (exchanges * weights.weir.passed_request).max(saved * WEIR_PER_SAVED);
        Effect { saved, weir, main_resource: EVENTS }
    }

    /// A streaming list of one object takes its first state from a direct read, while the budget for those lasts.
    fn direct_read_share(self, interval: &Interval, work: &[Work<'_>]) -> f64 {
        let budget = DIRECT_READS_PER_SECOND * self.processes() * interval.seconds;
        let wanted: f64 = work.iter().map(|work| work.named_streaming_lists).sum();
        (budget / wanted.max(1.0)).min(1.0)
    }

    fn processes(self) -> f64 {
        match self {
            Self::AllMoved => 2.0,
            Self::KubeletsDirect => 3.0,
        }
    }

    fn mirrors(self, resource: &str) -> bool {
        match resource {
            "" | "leases.coordination.k8s.io" => false,
            "secrets" => self == Self::AllMoved,
            _ => true,
        }
    }

    /// The share of these watches that would go to weir.
    fn moved_share(self, resource: &str, watches: &Counts, open: &Counts) -> f64 {
        if self == Self::AllMoved {
            return 1.0;
        }
        let of_kubelets = match resource {
            "configmaps" => return 1.0 - open.share_of_watches(resource, Counter::NamedWatches),
            // Each kubelet has one watch of each of these.
            "pods"
            | "nodes"
            | "services"
            | "csidrivers.storage.k8s.io"
            | RUNTIME_CLASSES
            | "podcertificaterequests.certificates.k8s.io" => watches.get(RUNTIME_CLASSES, Counter::Watches),
            _ => 0.0,
        };
        1.0 - (of_kubelets / watches.get(resource, Counter::Watches).max(1.0)).min(1.0)
    }
}
