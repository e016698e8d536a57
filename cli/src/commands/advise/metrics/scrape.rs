//! Reads one scrape of an apiserver's `/metrics`, and keeps only the sums that the forecast needs.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read};

use super::counts::{Counter, Counts};
use super::sample::Sample;
use crate::commands::advise::unpack::unpack;

/// The limit of a scrape, compressed or not. It is read line by line, so this bounds time rather than memory.
pub(super) const MAX_BYTES: u64 = 1 << 30;
/// A longer line is read in pieces, none of which is a sample.
const MAX_LINE_BYTES: u64 = 1 << 20;
/// With the limit of a name and 20 counters each, the resources take about 100 MiB. A scrape with more is
/// refused.
const MAX_RESOURCES: usize = 100_000;

const CPU: &str = "process_cpu_seconds_total";
const START: &str = "process_start_time_seconds";
const REQUESTS: &str = "apiserver_request_total";
const OPEN_REQUESTS: &str = "apiserver_longrunning_requests";
const EVENTS: &str = "apiserver_watch_events_total";
const EVENT_BYTES: &str = "apiserver_watch_events_sizes_sum";
const INITIAL_EVENTS: &str = "apiserver_init_events_total";
/// The counter of dispatched events would include etcd's progress notifications, of which each change can cause one.
const CHANGES: &str = "apiserver_watch_cache_events_received_total";
/// This histogram takes an observation in every nanosecond. A scrape has no other clock.
const NANOSECONDS: &str = "apiserver_flowcontrol_priority_level_seat_utilization_count";

const REQUIRED: [&str; 5] = [REQUESTS, CPU, START, OPEN_REQUESTS, EVENTS];
/// The metrics that a forecast can do without, each with the consequence.
const OPTIONAL: [(&str, &str); 3] = [
    (EVENT_BYTES, "all events count as small, and the saving may be too low"),
    (INITIAL_EVENTS, "initial events count as deliveries, and the saving may be too high"),
    (CHANGES, "deliveries to the control plane count as saved, and the saving may be too high"),
];

#[derive(Debug, thiserror::Error)]
pub(super) enum ScrapeError {
    #[error("cannot read it")]
    Read(#[source] io::Error),
    #[error("it is larger than 1 GiB; remove the lines that contain _bucket")]
    TooLarge,
    #[error("it has more than {MAX_RESOURCES} resources")]
    TooManyResources,
    #[error(
        "it is not a scrape of /metrics, plain or gzip; save one with `kubectl get --raw /metrics`, as a user who may \
         get that path"
    )]
    NoScrape,
    #[error(
        "the metric {0} is missing; the scrape is incomplete or not of a kube-apiserver, or the metric is disabled"
    )]
    MissingMetric(&'static str),
}

/// The state of one apiserver process.
#[derive(Debug, Default)]
pub(super) struct Scrape {
    /// In seconds since 1970. It identifies the process.
    pub(super) started_at: f64,
    pub(super) cpu_seconds: f64,
    /// The seconds since shortly after the start, unless flow control is off.
    pub(super) uptime: Option<f64>,
    pub(super) minor_release: Option<u32>,
    pub(super) compresses_streaming_lists: bool,
    /// The size as the apiserver wrote it: without compression, in UTF-8 and with LF.
    pub(super) bytes: u64,
    pub(super) counts: Counts,
    /// Only the watches that are open now, and the objects that exist.
    pub(super) open: Counts,
    /// The metrics of `REQUIRED` and `OPTIONAL` that the scrape has, or whose absence means zero.
    found: BTreeSet<&'static str>,
}

impl Scrape {
    /// Reads text or gzip, with either kind of line end.
    pub(super) fn read(input: impl Read) -> Result<Self, ScrapeError> {
        Self::read_text(unpack(input).map_err(ScrapeError::Read)?, MAX_BYTES)
    }

    pub(super) fn read_text(input: impl Read, max_bytes: u64) -> Result<Self, ScrapeError> {
        let mut input = BufReader::new(input);
        let mut scrape = Self::default();
        let mut has_samples = false;
        let mut line = Vec::new();
        while input.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line).map_err(ScrapeError::Read)? > 0
        {
            scrape.bytes += line.len() as u64 - u64::from(line.ends_with(b"\r\n"));
            if let Some(sample) = str::from_utf8(&line).ok().and_then(Sample::parse) {
                has_samples = true;
                scrape.add(&sample);
            }
            if scrape.bytes > max_bytes {
                return Err(ScrapeError::TooLarge);
            }
            if scrape.counts.resource_count().max(scrape.open.resource_count()) > MAX_RESOURCES {
                return Err(ScrapeError::TooManyResources);
            }
            line.clear();
        }
        match REQUIRED.into_iter().find(|name| !scrape.found.contains(name)) {
            None => Ok(scrape),
            Some(name) if has_samples => Err(ScrapeError::MissingMetric(name)),
            Some(_) => Err(ScrapeError::NoScrape),
        }
    }

    /// A sentence for each optional metric that is missing.
    pub(super) fn warnings(&self) -> Vec<String> {
        let missing = OPTIONAL.into_iter().filter(|(name, _)| !self.found.contains(name));
        missing
            .map(|(name, consequence)| format!("The metric {name} is missing, so {consequence}."))
            .collect()
    }

    fn add(&mut self, sample: &Sample<'_>) {
        match sample.name {
            CPU => self.cpu_seconds = sample.value,
            START => self.started_at = sample.value,
            // The oldest priority level is as old as the process.
            NANOSECONDS => self.uptime = Some(self.uptime.unwrap_or_default().max(sample.value / 1e9)),
            "kubernetes_build_info" => {
                self.minor_release = sample.label("minor").trim_end_matches('+').parse().ok();
            }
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

fn plain_counter(metric: &str) -> Option<Counter> {
    match metric {
        EVENTS => Some(Counter::Events),
        EVENT_BYTES => Some(Counter::EventBytes),
        INITIAL_EVENTS => Some(Counter::InitialEvents),
        CHANGES => Some(Counter::Changes),
        "apiserver_watch_list_duration_seconds_count" => Some(Counter::StreamingLists),
        "apiserver_cache_list_returned_objects_total" => Some(Counter::ListedFromCache),
        "apiserver_storage_list_returned_objects_total" => Some(Counter::ListedFromStorage),
        "apiserver_storage_list_fetched_objects_total" => Some(Counter::Scanned),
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
        "LIST" if sample.label("scope") == "cluster" => Counter::ClusterLists,
        "LIST" => Counter::OtherLists,
        "POST" if sample.label("subresource") == "token" => Counter::Tokens,
        "POST" if matches!(sample.label("group"), "authentication.k8s.io" | "authorization.k8s.io") => {
            Counter::Reviews
        }
        "POST" | "PUT" | "PATCH" | "APPLY" | "DELETE" | "DELETECOLLECTION" => Counter::Writes,
        _ => Counter::Gets,
    }
}
