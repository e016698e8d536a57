//! The apiserver's work on one resource, as counts and as CPU time by the weights.

use super::counts::Counter;
use super::interval::Interval;
use super::lists::DividedLists;
use super::weights::ApiserverWeights;

/// The counts of one resource over the interval.
pub(super) struct Work<'a> {
    pub(super) resource: &'a str,
    pub(super) changes: f64,
    /// Changes and bookmarks that were sent to watchers.
    pub(super) deliveries: f64,
    /// The mean size of an event.
    pub(super) event_bytes: f64,
    /// The share of the deliveries that the apiserver compresses. It does so until a streaming list is renewed as a plain
    /// watch, so this is taken to be the share of streaming lists among all watches so far.
    compressed_share: f64,
    pub(super) initial_events: f64,
    skipped_objects: f64,
    pub(super) opened_watches: f64,
    pub(super) streaming_lists: f64,
    pub(super) lists: DividedLists,
    pub(super) gets: f64,
    writes: f64,
    tokens: f64,
    reviews: f64,
}

impl<'a> Work<'a> {
    pub(super) fn new(resource: &'a str, interval: &Interval) -> Self {
        let count = |counter| interval.counts.get(resource, counter);
        // The weight of a watch includes the bookmark that ends its initial events.
        let events = (count(Counter::Events) - count(Counter::StreamingLists)).max(0.0);
        // No metric tells how many of the considered objects were sent. The events are an upper bound.
        let initial_events = count(Counter::InitialEvents).min(events);
        Self {
            resource,
            changes: count(Counter::Changes),
            deliveries: events - initial_events,
            event_bytes: count(Counter::EventBytes) / count(Counter::Events).max(1.0),
            compressed_share: interval.with_compression.share_of_watches(resource, Counter::StreamingLists),
            initial_events,
            skipped_objects: count(Counter::InitialEvents) - initial_events,
            opened_watches: count(Counter::Watches),
            streaming_lists: count(Counter::StreamingLists),
            lists: DividedLists::new(resource, interval),
            gets: count(Counter::Gets),
            writes: count(Counter::Writes),
            tokens: count(Counter::Tokens),
            reviews: count(Counter::Reviews),
        }
    }

    pub(super) fn delivery_time(&self, weights: &ApiserverWeights) -> f64 {
        self.deliveries * self.delivery_weight(weights)
    }

    pub(super) fn delivery_weight(&self, weights: &ApiserverWeights) -> f64 {
        (1.0 - self.compressed_share) * weights.delivery.at(self.event_bytes)
            + self.compressed_share * weights.compressed_delivery.at(self.event_bytes)
    }

    /// The time for lists, and for opening watches and sending their initial events.
    pub(super) fn listing_time(&self, weights: &ApiserverWeights) -> f64 {
        self.opening_time(weights) + self.lists.served.time(weights) + self.lists.uncertain.time(weights)
    }

    /// The time for opening watches and sending their initial events.
    pub(super) fn opening_time(&self, weights: &ApiserverWeights) -> f64 {
        self.opened_watches * weights.watch
            + self.initial_events * weights.initial_event.at(self.event_bytes)
            + self.skipped_objects * weights.skipped_object
    }

    pub(super) fn get_time(&self, weights: &ApiserverWeights) -> f64 {
        self.gets * weights.get
    }

    pub(super) fn write_time(&self, weights: &ApiserverWeights) -> f64 {
        let weight = match self.resource {
            "leases.coordination.k8s.io" => weights.lease_write,
            "events" => weights.event_write,
            // Like a pod, these are large, and many fields of theirs have managers.
            "pods" | "nodes" | "deployments.apps" | "replicasets.apps" | "daemonsets.apps"
            | "statefulsets.apps" | "jobs.batch" => weights.pod_write,
            _ => weights.other_write,
        };
        self.writes * weight
    }

    /// The time for issuing tokens, and for reviews of tokens and access.
    pub(super) fn credential_time(&self, weights: &ApiserverWeights) -> f64 {
        self.tokens * weights.token + self.reviews * weights.review
    }

    /// The requests for objects that weir would pass through.
    pub(super) fn passed_requests(&self) -> f64 {
        self.lists.uncertain.requests + self.gets + self.writes
    }

    pub(super) fn credential_requests(&self) -> f64 {
        self.tokens + self.reviews
    }
}
