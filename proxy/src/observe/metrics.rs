//! The request metrics, and the bounds of their labels.
//!
//! A client chooses the method and the path, so neither becomes a label as it is. A verb is one of ten. A
//! resource is `other` unless it is built in, or a request for it has succeeded and so shown that it exists.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::{Method, StatusCode};
use parking_lot::{Mutex, RwLock};
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::histogram::Histogram;
use weir_core::request_info::{RequestInfo, Verb};

use super::output::ResponseOutput;
use super::record::Source;
use crate::pass::Pass;

/// The code of a request whose client left before the response, as in nginx.
pub(super) const CANCELED: u16 = 499;

/// The combinations of verb, resource and source that get a series. Further ones have the resource `other`,
/// which like `none` has at most 10 verbs × 16 sources. Each takes about 20 lines of `/metrics`.
pub(super) const MAX_SERIES: usize = 1_000;
/// The length of the longest resource label: a plural, a group and a subresource are rarely half as long.
const MAX_RESOURCE_BYTES: usize = 200;
const OTHER: &str = "other";
const NO_RESOURCE: &str = "none";

/// Histogram buckets in seconds. The last is upstream's request timeout.
const BUCKETS: [f64; 15] =
    [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0];

/// The totals of one verb, resource and source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestTotal {
    /// The label `verb`.
    pub verb: &'static str,
    /// The label `resource`.
    pub resource: Arc<str>,
    /// The source of the responses.
    pub source: Source,
    /// All requests.
    pub requests: u64,
    /// The requests with a 2xx response.
    pub succeeded: u64,
    /// The bytes of the response bodies.
    pub bytes: u64,
}

/// The attributes of a request that select its series.
#[derive(Debug)]
pub(super) struct RequestKind {
    verb: &'static str,
    /// The resource that the client named; `None` for a path outside the resource APIs.
    resource: Option<String>,
    /// Whether a successful response may last for hours.
    pub(super) is_long_running: bool,
}

/// The series of all requests.
#[derive(Debug, Default)]
pub(super) struct RequestMetrics(RwLock<Table>);

#[derive(Debug, Default)]
struct Table {
    by_resource: HashMap<Arc<str>, Vec<Arc<Series>>>,
    len: usize,
}

/// The requests for one verb and resource that were passed through for one cause, which is in no header and no metric.
#[derive(Clone, Debug)]
pub struct PassedTotal {
    /// The label `resource`.
    pub resource: Arc<str>,
    /// The cause.
    pub pass: Pass,
    /// Their number since the start.
    pub requests: u64,
}

/// The values of one verb, resource and source.
#[derive(Debug)]
pub(super) struct Series {
    pub(super) verb: &'static str,
    pub(super) resource: Arc<str>,
    source: Source,
    /// The requests by status code. Codes that HTTP does not define share the entry `None`.
    requests: Mutex<Vec<(Option<u16>, u64)>>,
    /// The passed requests by cause.
    passes: Mutex<BTreeMap<Pass, u64>>,
    /// The successful watches from a mirror whose initial events came from the apiserver.
    listed_upstream: AtomicU64,
    output: Mutex<ResponseOutput>,
    durations: Histogram,
}

impl RequestKind {
    pub(super) fn of(method: &Method, info: Option<&RequestInfo>) -> Self {
        let Some(info) = info.filter(|info| info.is_resource_request) else {
            return Self { verb: verb_of_method(method), resource: None, is_long_running: false };
        };
        let mut resource = String::with_capacity(64);
        resource.push_str(&info.resource);
        for (separator, part) in [('.', &info.group), ('/', &info.subresource)] {
            if !part.is_empty() {
                resource.push(separator);
                resource.push_str(part);
            }
        }
        let is_stream = matches!(info.subresource.as_str(), "log" | "proxy");
        Self {
            verb: verb_label(&info.verb),
            resource: Some(resource),
            is_long_running: info.verb == Verb::Watch || is_stream,
        }
    }
}

impl RequestMetrics {
    /// Counts a request, and returns its series. `status` is `None` if the request was canceled.
    pub(super) fn count(
        &self,
        kind: &RequestKind,
        source: Source,
        status: Option<StatusCode>,
    ) -> Arc<Series> {
        // A CORS preflight succeeds for any path.
        let is_served = kind.verb != OTHER
            && status.is_some_and(|status| status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS);
        let table = self.0.read();
        let existing = table.get(kind.verb, table.resource_label(kind, source, is_served), source).cloned();
        drop(table);
        let series = existing.unwrap_or_else(|| {
            let mut table = self.0.write();
            let resource = table.resource_label(kind, source, is_served);
            table.get_or_insert(kind.verb, resource, source)
        });
        series.add_request(match status {
            Some(status) => status.canonical_reason().map(|_| status.as_u16()),
            None => Some(CANCELED),
        });
        series
    }

    pub(super) fn add_resource(&self, resource: &str) {
        self.0.write().by_resource.entry(resource.into()).or_default();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.read().len == 0
    }

    pub(super) fn totals(&self) -> Vec<RequestTotal> {
        self.all().iter().map(|series| series.total()).collect()
    }

    pub(super) fn passed_totals(&self) -> Vec<PassedTotal> {
        let mut totals = Vec::new();
        for series in self.all() {
            for (&pass, &requests) in series.passes.lock().iter() {
                totals.push(PassedTotal { resource: series.resource.clone(), pass, requests });
            }
        }
        totals
    }

    pub(super) fn listed_upstream(&self) -> BTreeMap<Arc<str>, u64> {
        let mut totals = BTreeMap::new();
        for series in self.all() {
            let watches = series.listed_upstream.load(Ordering::Relaxed);
            if watches > 0 {
                *totals.entry(series.resource.clone()).or_default() += watches;
            }
        }
        totals
    }

    pub(super) fn work(&self) -> BTreeMap<Arc<str>, ResponseOutput> {
        let mut totals: BTreeMap<Arc<str>, ResponseOutput> = BTreeMap::new();
        for series in self.all() {
            let output = *series.output.lock();
            if output.objects > 0 || output.unscanned_events > 0 {
                *totals.entry(series.resource.clone()).or_default() += output;
            }
        }
        totals
    }

    pub(super) fn failed(&self) -> BTreeMap<String, u64> {
        let mut totals = BTreeMap::new();
        for series in self.all() {
            let requests = series.requests.lock();
            for (code, count) in requests.iter().filter(|(code, _)| code.is_none_or(|code| code >= 400)) {
                *totals.entry(code_label(*code)).or_default() += count;
            }
        }
        totals
    }

    pub(super) fn encode_requests(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for series in self.all() {
            let [verb, resource, source] = series.labels();
            let requests = series.requests.lock().clone();
            for (code, count) in requests {
                let code = code_label(code);
                let labels = [verb, resource, source, ("code", code.as_str())];
                ConstCounter::new(count).encode(encoder.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }

    pub(super) fn encode_durations(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for series in self.all() {
            series.durations.encode(encoder.encode_family(&series.labels())?)?;
        }
        Ok(())
    }

    pub(super) fn encode_bytes(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for series in self.all() {
            let bytes = ConstCounter::new(series.output.lock().bytes);
            bytes.encode(encoder.encode_family(&series.labels())?)?;
        }
        Ok(())
    }

    pub(super) fn encode_work(
        &self,
        mut encoder: MetricEncoder<'_>,
        unit: fn(&ResponseOutput) -> u64,
    ) -> fmt::Result {
        for (resource, output) in self.work().iter().filter(|(_, output)| unit(output) > 0) {
            ConstCounter::new(unit(output)).encode(encoder.encode_family(&[("resource", &**resource)])?)?;
        }
        Ok(())
    }

    /// All series, sorted by their labels.
    fn all(&self) -> Vec<Arc<Series>> {
        let mut all: Vec<_> = self.0.read().by_resource.values().flatten().cloned().collect();
        all.sort_by(|a, b| a.labels().cmp(&b.labels()));
        all
    }
}

impl Table {
    /// The label for a request's resource. `is_served` says whether its response shows that the resource exists.
    fn resource_label<'a>(&self, kind: &'a RequestKind, source: Source, is_served: bool) -> &'a str {
        let Some(resource) = &kind.resource else { return NO_RESOURCE };
        let has_room = self.len < MAX_SERIES;
        let is_allowed = match self.by_resource.get(resource.as_str()) {
            Some(known) => has_room || known.iter().any(|series| series.is(kind.verb, source)),
            None => has_room && is_served && resource.len() <= MAX_RESOURCE_BYTES,
        };
        if is_allowed { resource } else { OTHER }
    }

    fn get(&self, verb: &str, resource: &str, source: Source) -> Option<&Arc<Series>> {
        self.by_resource.get(resource)?.iter().find(|series| series.is(verb, source))
    }

    fn get_or_insert(&mut self, verb: &'static str, resource: &str, source: Source) -> Arc<Series> {
        if let Some(series) = self.get(verb, resource, source) {
            return series.clone();
        }
        let series = Arc::new(Series {
            verb,
            resource: resource.into(),
            source,
            requests: Mutex::default(),
            passes: Mutex::default(),
            listed_upstream: AtomicU64::new(0),
            output: Mutex::default(),
            durations: Histogram::new(BUCKETS),
        });
        self.by_resource.entry(series.resource.clone()).or_default().push(series.clone());
        self.len += 1;
        series
    }
}

impl Series {
    pub(super) fn add_output(&self, output: ResponseOutput) {
        *self.output.lock() += output;
    }

    pub(super) fn add_duration(&self, duration: Duration) {
        self.durations.observe(duration.as_secs_f64());
    }

    pub(super) fn add_pass(&self, pass: Pass) {
        *self.passes.lock().entry(pass).or_default() += 1;
    }

    pub(super) fn add_listed_upstream(&self) {
        self.listed_upstream.fetch_add(1, Ordering::Relaxed);
    }

    fn add_request(&self, code: Option<u16>) {
        let mut requests = self.requests.lock();
        match requests.iter_mut().find(|(known, _)| *known == code) {
            Some((_, count)) => *count += 1,
            None => requests.push((code, 1)),
        }
    }

    fn is(&self, verb: &str, source: Source) -> bool {
        self.source == source && self.verb == verb
    }

    fn labels(&self) -> [(&'static str, &str); 3] {
        [("verb", self.verb), ("resource", &*self.resource), ("source", self.source.label())]
    }

    fn total(&self) -> RequestTotal {
        let requests = self.requests.lock();
        let succeeded = requests.iter().filter(|(code, _)| matches!(code, Some(200..300)));
        RequestTotal {
            verb: self.verb,
            resource: self.resource.clone(),
            source: self.source,
            requests: requests.iter().map(|(_, count)| count).sum(),
            succeeded: succeeded.map(|(_, count)| count).sum(),
            bytes: self.output.lock().bytes,
        }
    }
}

fn code_label(code: Option<u16>) -> String {
    code.map_or_else(|| OTHER.to_owned(), |code| code.to_string())
}

fn verb_label(verb: &Verb) -> &'static str {
    match verb {
        Verb::Get => "get",
        Verb::List => "list",
        Verb::Watch => "watch",
        Verb::Create => "create",
        Verb::Update => "update",
        Verb::Patch => "patch",
        Verb::Delete => "delete",
        Verb::DeleteCollection => "deletecollection",
        Verb::Proxy => "proxy",
        Verb::None | Verb::Method(_) => OTHER,
    }
}

fn verb_of_method(method: &Method) -> &'static str {
    match *method {
        Method::GET | Method::HEAD => "get",
        Method::POST => "create",
        Method::PUT => "update",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => OTHER,
    }
}
