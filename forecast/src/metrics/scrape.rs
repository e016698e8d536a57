//! The metrics of one apiserver process, of which only the sums that the forecast needs are kept.

use std::collections::BTreeSet;

use super::counts::{Counter, Counts};
use super::names::{self, resource_of};
use super::sample::Sample;

/// The apiserver computes its start from the machine's boot time in whole seconds, which moves when the clock steps.
const MAX_CLOCK_STEP_SECONDS: f64 = 2.0;

const CPU: &str = "process_cpu_seconds_total";
const START: &str = "process_start_time_seconds";
const REQUESTS: &str = "apiserver_request_total";
const OPEN_REQUESTS: &str = "apiserver_longrunning_requests";
const EVENTS: &str = "apiserver_watch_events_total";
const EVENT_BYTES: &str = "apiserver_watch_events_sizes_sum";
const INITIAL_EVENTS: &str = "apiserver_init_events_total";
/// The counter of dispatched events would include etcd's progress notifications, of which each change can cause one.
const CHANGES: &str = "apiserver_watch_cache_events_received_total";
const FETCHED: &str = "apiserver_storage_list_fetched_objects_total";
/// This histogram takes an observation in every nanosecond. A scrape has no other clock.
const NANOSECONDS: &str = "apiserver_flowcontrol_priority_level_seat_utilization_count";

const REQUIRED: [&str; 5] = [REQUESTS, CPU, START, OPEN_REQUESTS, EVENTS];
/// The metrics that a forecast can do without, each with the consequence.
const OPTIONAL: [(&str, &str); 3] = [
    (EVENT_BYTES, "all events count as small, and the saving may be too low"),
    (INITIAL_EVENTS, "initial events count as deliveries, and the saving may be too high"),
    (CHANGES, "deliveries to the control plane count as saved, and the saving may be too high"),
];

/// The state of one apiserver process.
#[derive(Debug, Default)]
pub struct Scrape {
    /// The label `instance` of an export without its port, or empty. k3s has the same metrics at several ports.
    pub(super) host: String,
    /// In seconds since 1970. It identifies the process.
    pub(super) started_at: f64,
    pub(super) cpu_seconds: f64,
    /// The seconds since shortly after the start, unless flow control is off.
    pub(super) uptime: Option<f64>,
    /// The time of the scrape in seconds, if an export or the caller knows it.
    pub(super) taken_at: Option<f64>,
    shares_process: bool,
    pub(super) minor_release: Option<u32>,
    pub(super) compresses_streaming_lists: bool,
    /// Without that metric, every list may have been consistent.
    pub(super) counts_consistent_lists: bool,
    pub(super) caches_events: bool,
    /// The size of the samples: without compression, in UTF-8 and with LF.
    pub(super) bytes: u64,
    pub(super) counts: Counts,
    /// Only the watches that are open now, and the objects that exist.
    pub(super) open: Counts,
    /// The metrics of `REQUIRED` and `OPTIONAL` that the scrape has, or whose absence means zero.
    found: BTreeSet<&'static str>,
}

impl Scrape {
    pub(super) fn of_instance(instance: &str) -> Self {
        let with_port = instance.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
        Self { host: with_port.map_or(instance, |(host, _)| host).to_owned(), ..Self::default() }
    }

    /// The first of the required metrics that the scrape lacks.
    pub(super) fn missing_metric(&self) -> Option<&'static str> {
        REQUIRED.into_iter().find(|name| !self.found.contains(name))
    }

    /// Whether the sample is a second start time, and so of another process.
    pub(super) fn is_contradicted_by(&self, sample: &Sample<'_>) -> bool {
        sample.name == START && self.found.contains(START)
    }

    /// By how many seconds the clock has stepped between two scrapes. `None` if they are of different processes.
    pub(super) fn clock_step(&self, other: &Self) -> Option<f64> {
        let is_same_host = self.host == other.host || self.host.is_empty() || other.host.is_empty();
        let moved = (self.started_at - other.started_at).abs();
        // A start has hundredths of a second, and those stay.
        let is_whole = (moved - moved.round()).abs() < 0.005;
        (is_same_host && is_whole && moved.round() <= MAX_CLOCK_STEP_SECONDS).then_some(moved.round())
    }

    pub(super) fn resource_count(&self) -> usize {
        self.counts.resource_count().max(self.open.resource_count())
    }

    /// A sentence for each optional metric that is missing, and for a process that is more than an apiserver.
    pub(super) fn warnings(&self) -> Vec<String> {
        let missing = OPTIONAL.into_iter().filter(|(name, _)| !self.found.contains(name));
        let mut warnings: Vec<_> = missing
            .map(|(name, consequence)| format!("The metric {name} is missing, so {consequence}."))
            .collect();
        if self.shares_process {
            warnings.push(
                "The apiserver shares its process with other components, as in k3s. Their CPU time counts as the \
                 apiserver's, so the high ends of the saving and of weir's cores are too high."
                    .to_owned(),
            );
        }
        warnings
    }

    pub(super) fn add(&mut self, sample: &Sample<'_>) {
        self.caches_events |= is_of_watch_cache(sample) && resource_of(sample) == names::EVENTS;
        match sample.name {
            CPU => {
                self.cpu_seconds = sample.value;
                self.taken_at = sample.milliseconds().map(|milliseconds| milliseconds as f64 / 1e3);
            }
            START => self.started_at = sample.value,
            // The oldest priority level is as old as the process.
            NANOSECONDS => self.uptime = Some(self.uptime.unwrap_or_default().max(sample.value / 1e9)),
            "kubernetes_build_info" => {
                self.minor_release = sample.label("minor").trim_end_matches('+').parse().ok();
                self.shares_process |= sample.label("git_version").contains("k3s");
            }
            "kubelet_running_pods" | "scheduler_pending_pods" => self.shares_process = true,
            "kubernetes_feature_enabled" if sample.label("name") == "WatchListCompression" => {
                self.compresses_streaming_lists = sample.value > 0.0;
            }
            // That counter has no series before the first initial event. So unless it is disabled, it is zero.
            "disabled_metrics_total" if sample.value == 0.0 => self.found.extend([INITIAL_EVENTS]),
            REQUESTS => self.counts.add(request_counter(sample), sample),
            // The counter of requests has a watch only once it has ended.
            OPEN_REQUESTS if sample.label("verb") == "WATCH" => {
                self.counts.add(Counter::Watches, sample);
                self.open.add(Counter::Watches, sample);
                if sample.label("scope") == "resource" {
                    self.open.add(Counter::NamedWatches, sample);
                }
            }
            OPEN_REQUESTS => {}
            "apiserver_watch_cache_consistent_read_total" => {
                self.counts_consistent_lists = true;
                self.counts.add(Counter::ConsistentLists, sample);
            }
            "apiserver_storage_list_total" if sample.label("storage") == "watchcache" => {
                self.counts.add(Counter::StorageListsFromCache, sample);
            }
            FETCHED if sample.label("storage") == "watchcache" => {}
            // Some releases have both.
            "apiserver_storage_objects" | "apiserver_resource_objects" => {
                self.open.raise(Counter::Objects, sample);
            }
            name => {
                let Some(counter) = plain_counter(name) else { return };
                self.counts.add(counter, sample);
            }
        }
        let mut known = REQUIRED.into_iter().chain(OPTIONAL.map(|(name, _)| name));
        self.found.extend(known.find(|name| *name == sample.name));
    }
}

/// Whether only a resource with a watch cache has the sample's series.
fn is_of_watch_cache(sample: &Sample<'_>) -> bool {
    match sample.name {
        CHANGES | "apiserver_watch_cache_initializations_total" | "apiserver_cache_list_total" => {
            sample.value > 0.0
        }
        FETCHED => sample.label("storage") == "watchcache",
        _ => false,
    }
}

fn plain_counter(metric: &str) -> Option<Counter> {
    match metric {
        EVENTS => Some(Counter::Events),
        EVENT_BYTES => Some(Counter::EventBytes),
        INITIAL_EVENTS => Some(Counter::InitialEvents),
        CHANGES => Some(Counter::Changes),
        "apiserver_watch_list_duration_seconds_count" => Some(Counter::StreamingLists),
        "apiserver_cache_list_total" => Some(Counter::CacheLists),
        "apiserver_cache_list_returned_objects_total" => Some(Counter::ListedFromCache),
        "apiserver_storage_list_returned_objects_total" => Some(Counter::ListedFromStorage),
        FETCHED => Some(Counter::Scanned),
        "apiserver_storage_events_received_total" => Some(Counter::Decoded),
        _ => None,
    }
}

fn request_counter(sample: &Sample<'_>) -> Counter {
    let is_refused = matches!(sample.label("code"), "401" | "403" | "429");
    // The apiserver only relays the metrics APIs, and weir does not mirror them.
    if is_refused || sample.label("group").ends_with("metrics.k8s.io") {
        return Counter::Gets;
    }
    match sample.label("verb") {
        "WATCH" => Counter::Watches,
        "LIST" => Counter::Lists,
        "POST" if sample.label("subresource") == "token" => Counter::Tokens,
        "POST" if matches!(sample.label("group"), "authentication.k8s.io" | "authorization.k8s.io") => {
            Counter::Reviews
        }
        "POST" | "PUT" | "PATCH" | "APPLY" | "DELETE" | "DELETECOLLECTION" => Counter::Writes,
        _ => Counter::Gets,
    }
}
