//! The CPU time of each kind of work, in microseconds on one machine.
//!
//! `make bench-weights` measures every weight, and writes `weights.json`. tests/real/bench/README.md has the
//! method. Except for Events, they are those of built-in resources in protobuf. etcd's CPU time is in none.

use std::collections::BTreeMap;

use serde::Deserialize;

/// The weights by minor release of Kubernetes.
const MEASURED: &str = include_str!("weights.json");

#[derive(Debug, Deserialize)]
pub(super) struct Weights {
    /// The release on which they were measured.
    #[serde(skip)]
    pub(super) minor_release: u32,
    pub(super) apiserver: ApiserverWeights,
    pub(super) weir: WeirWeights,
}

/// Each weight includes the garbage collection that the work causes.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ApiserverWeights {
    /// A second without clients.
    pub(super) idle_second: f64,
    /// A MiB of `/metrics`.
    pub(super) scraped_mib: f64,
    /// Sending a change to one watcher.
    pub(super) delivery: SizedWeight,
    /// Sending a change to a watch that has begun as a compressed streaming list.
    pub(super) compressed_delivery: SizedWeight,
    pub(super) initial_event: SizedWeight,
    /// An object that the selectors of a streaming list reject.
    pub(super) skipped_object: f64,
    pub(super) listed_object: f64,
    /// An Event that a list reads from etcd.
    pub(super) scanned_by_list: f64,
    /// An Event that the start of a watch reads from etcd.
    pub(super) scanned_by_watch: f64,
    /// A new Event that one watch takes from etcd and decodes.
    pub(super) decoded_by_watch: f64,
    /// Opening a watch that stays open.
    pub(super) watch: f64,
    /// A list of one object.
    pub(super) list: f64,
    pub(super) get: f64,
    pub(super) lease_write: f64,
    pub(super) event_write: f64,
    /// A patch of a pod's status.
    pub(super) pod_write: f64,
    /// An update of an EndpointSlice.
    pub(super) other_write: f64,
    pub(super) token: f64,
    pub(super) review: f64,
}

/// The costs of one weir process.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct WeirWeights {
    pub(super) idle_second: f64,
    /// Not a time, but the requests that the process sends in a second without clients.
    pub(super) idle_requests: f64,
    pub(super) delivery: SizedWeight,
    pub(super) initial_event: f64,
    pub(super) watch: f64,
    pub(super) passed_request: f64,
    /// Taking one change from a feed.
    pub(super) change: f64,
    /// A TLS handshake and a forwarder's health check.
    pub(super) connection: f64,
}

/// The weight of an event, which grows with its size.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SizedWeight {
    each: f64,
    per_kib: f64,
}

impl SizedWeight {
    pub(super) fn at(self, bytes: f64) -> f64 {
        self.in_batch_of(1.0, bytes)
    }

    /// The weight of each of so many events that share one write to a socket.
    pub(super) fn in_batch_of(self, events: f64, bytes: f64) -> f64 {
        self.each / events + self.per_kib * bytes / 1_024.0
    }
}

impl Weights {
    /// The weights of the nearest measured release, or of the oldest if the release is unknown.
    pub(super) fn nearest_to(minor_release: Option<u32>) -> Self {
        let releases: BTreeMap<u32, Self> =
            serde_json::from_str(MEASURED).expect("a test parses the weights");
        let wanted = minor_release.unwrap_or_default();
        let nearest = releases.into_iter().min_by_key(|(measured, _)| measured.abs_diff(wanted));
        let (minor_release, weights) = nearest.expect("the weights have a release");
        Self { minor_release, ..weights }
    }
}
