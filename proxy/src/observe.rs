//! Observes each client request once, for the metrics and for any [`RequestSink`], such as the access log.
//!
//! [`Observer::start`] takes the request, [`PendingRequest::respond`] its response headers, and the body holds
//! the resulting [`Observation`] until it ends. A body adds its output to a counter of its own, so a watch event
//! costs two atomic additions. [`Observer::flush`] collects those counters from the responses that are open.

mod access_log;
mod metrics;
mod output;
mod record;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use fnv::FnvHashMap;
use http::request::Parts;
use http::{Response, StatusCode};
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use tokio::time::Instant;
use weir_core::GroupResource;

pub use self::access_log::AccessLog;
pub use self::metrics::{PassedTotal, RequestTotal};
use self::metrics::{RequestKind, RequestMetrics, Series};
pub(crate) use self::output::OutputCounter;
pub use self::output::ResponseOutput;
pub use self::record::{MAX_TEXT_BYTES, RequestRecord, RequestSink, Source, Stage};
use crate::auth::Identity;
use crate::request::ReadRequest;

/// Observes the requests of a proxy. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Observer(Arc<Shared>);

#[derive(Default)]
struct Shared {
    metrics: RequestMetrics,
    sinks: Vec<Arc<dyn RequestSink>>,
    /// The long-running responses that are open, by address. The connection and stream limits bound them.
    open: Mutex<FnvHashMap<usize, Arc<Exchange>>>,
}

/// A request without a response. If it is dropped, the request counts as canceled.
#[derive(Debug)]
pub(crate) struct PendingRequest<'a> {
    observer: &'a Observer,
    started: Instant,
    /// `None` once the request has been counted.
    kind: Option<RequestKind>,
    /// `None` if there is no sink.
    record: Option<Box<RequestRecord>>,
    pub(crate) output: OutputCounter,
}

/// A response that is being sent. Dropping it ends the request.
#[derive(Debug)]
pub(crate) struct Observation {
    observer: Observer,
    exchange: Arc<Exchange>,
    started: Instant,
    is_long_running: bool,
}

/// The part of an [`Observation`] that [`Observer::flush`] reads.
#[derive(Debug)]
struct Exchange {
    series: Arc<Series>,
    record: Option<Box<RequestRecord>>,
    output: OutputCounter,
    /// The part of `output` that has been reported; `None` once the request has finished. Sinks are called under
    /// this lock, so that they see a request's stages in order.
    reported: Mutex<Option<ResponseOutput>>,
}

/// One of the request metrics, as the registry sees it.
#[derive(Debug)]
struct Exported {
    observer: Observer,
    kind: MetricType,
    encode: fn(&Observer, MetricEncoder<'_>) -> fmt::Result,
}

impl Observer {
    /// Creates an observer that also reports each request to `sinks`.
    pub fn new(sinks: Vec<Arc<dyn RequestSink>>) -> Self {
        Self(Arc::new(Shared { sinks, ..Shared::default() }))
    }

    /// Registers the request metrics.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "requests",
            "Requests from clients, counted when the response starts",
            Exported {
                observer: self.clone(),
                kind: MetricType::Counter,
                encode: |observer, encoder| observer.0.metrics.encode_requests(encoder),
            },
        );
        registry.register(
            "request_duration_seconds",
            "Time until the end of the response, or until its headers if it is long-running",
            Exported {
                observer: self.clone(),
                kind: MetricType::Histogram,
                encode: |observer, encoder| observer.0.metrics.encode_durations(encoder),
            },
        );
        registry.register(
            "response_bytes",
            "Bytes of response bodies, including those of open watches",
            Exported {
                observer: self.clone(),
                kind: MetricType::Counter,
                encode: |observer, encoder| {
                    observer.flush();
                    observer.0.metrics.encode_bytes(encoder)
                },
            },
        );
        // The two counters of the work are registered last, so that the flush above has added the open responses to them.
        registry.register(
            "sent_objects",
            "Objects and watch events that mirrors have sent",
            Exported {
                observer: self.clone(),
                kind: MetricType::Counter,
                encode: |observer, encoder| observer.0.metrics.encode_work(encoder, |output| output.objects),
            },
        );
        registry.register(
            "unscanned_events",
            "Events that etcd did not have to scan, because a mirror served the read",
            Exported {
                observer: self.clone(),
                kind: MetricType::Counter,
                encode: |observer, encoder| {
                    observer.0.metrics.encode_work(encoder, |output| output.unscanned_events)
                },
            },
        );
    }

    /// Makes `resources` labels from the start, so that their errors do not count as `other`.
    pub fn add_resources(&self, resources: impl IntoIterator<Item = GroupResource>) {
        for resource in resources {
            self.0.metrics.add_resource(&resource.to_string());
        }
    }

    /// Starts observing a request. `read` saves parsing it again.
    pub(crate) fn start(&self, parts: &Parts, read: Option<&ReadRequest>) -> PendingRequest<'_> {
        let started = Instant::now();
        let parsed;
        let (query, info) = match read {
            Some(read) => (&read.query, Some(&read.info)),
            None => {
                parsed = record::parse(parts);
                (&parsed.0, parsed.1.as_ref())
            }
        };
        let kind = RequestKind::of(&parts.method, info);
        let record = (!self.0.sinks.is_empty()).then(|| Box::new(RequestRecord::of(parts, query, info)));
        PendingRequest { observer: self, started, kind: Some(kind), record, output: OutputCounter::default() }
    }

    /// Reports the output of open watches and logs since the last call. It takes time in proportion
    /// to their number, and calls the sinks.
    pub fn flush(&self) {
        let open: Vec<_> = self.0.open.lock().values().cloned().collect();
        for exchange in open {
            self.report(&exchange, Stage::Running);
        }
    }

    /// The totals since the start, with the output of open responses as of the last [`Self::flush`].
    pub fn totals(&self) -> Vec<RequestTotal> {
        self.0.metrics.totals()
    }

    /// The output by resource, where mirrors have done any work. That of open responses is as of the last [`Self::flush`].
    pub fn work(&self) -> BTreeMap<Arc<str>, ResponseOutput> {
        self.0.metrics.work()
    }

    /// The passed requests since the start, by cause.
    pub fn passed_totals(&self) -> Vec<PassedTotal> {
        self.0.metrics.passed_totals()
    }

    /// By resource, the successful watches from mirrors whose initial events came from the apiserver.
    pub fn listed_upstream(&self) -> BTreeMap<Arc<str>, u64> {
        self.0.metrics.listed_upstream()
    }

    /// By the label `code`, the requests whose status is 400 or more, or is not defined by HTTP.
    pub fn failed(&self) -> BTreeMap<String, u64> {
        self.0.metrics.failed()
    }

    fn report(&self, exchange: &Exchange, stage: Stage) {
        let mut reported = exchange.reported.lock();
        let Some(before) = *reported else { return };
        let sent = exchange.output.get();
        if stage == Stage::Running && sent == before {
            return;
        }
        *reported = (!matches!(stage, Stage::Finished { .. })).then_some(sent);
        exchange.series.add_output(sent - before);
        let Some(record) = &exchange.record else { return };
        for sink in &self.0.sinks {
            sink.record(record, stage, sent - before);
        }
    }
}

impl fmt::Debug for Shared {
    /// Leaves out the records, which name users.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observer").finish_non_exhaustive()
    }
}

impl PendingRequest<'_> {
    /// Names the request's user, if it is known.
    pub(crate) fn set_user(&mut self, user: Option<&Identity>) {
        if let Some((record, user)) = self.record.as_mut().zip(user) {
            record.user = Some(record::cut(user.username.as_bytes()).into());
        }
    }

    /// Counts the request. The result has to live as long as the response's body.
    pub(crate) fn respond<B>(mut self, response: &Response<B>) -> Observation {
        let kind = self.kind.take().expect("only this function and drop take it");
        if let Some(record) = &mut self.record {
            record.add_response(response);
        }
        let observation = self.open(&kind, Source::of(response), Some(response.status()));
        if let Some(pass) = response.extensions().get() {
            observation.exchange.series.add_pass(*pass);
        }
        if response.status().is_success() && record::is_listed_upstream(response) {
            observation.exchange.series.add_listed_upstream();
        }
        observation
    }

    /// `status` is `None` for a canceled request.
    fn open(&mut self, kind: &RequestKind, source: Source, status: Option<StatusCode>) -> Observation {
        let Self { observer, started, .. } = *self;
        let series = observer.0.metrics.count(kind, source, status);
        let is_long_running = kind.is_long_running && status == Some(StatusCode::OK);
        let mut record = self.record.take();
        if let Some(record) = &mut record {
            record.verb = series.verb;
            record.resource = series.resource.clone();
            record.source = source;
            record.code = status.map_or(metrics::CANCELED, |status| status.as_u16());
            record.is_long_running = is_long_running;
        }
        let reported = Mutex::new(Some(ResponseOutput::default()));
        let exchange = Arc::new(Exchange { series, record, output: self.output.clone(), reported });
        if is_long_running {
            exchange.series.add_duration(started.elapsed());
            observer.report(&exchange, Stage::Opened);
            observer.0.open.lock().insert(Arc::as_ptr(&exchange).addr(), exchange.clone());
        }
        Observation { observer: observer.clone(), exchange, started, is_long_running }
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        if let Some(kind) = self.kind.take() {
            drop(self.open(&kind, Source::Canceled, None));
        }
    }
}

impl Observation {
    /// Counts bytes of the body.
    pub(crate) fn add_bytes(&self, bytes: usize) {
        self.exchange.output.add_bytes(bytes);
    }
}

impl Drop for Observation {
    fn drop(&mut self) {
        let duration = self.started.elapsed();
        if self.is_long_running {
            self.observer.0.open.lock().remove(&Arc::as_ptr(&self.exchange).addr());
        } else {
            self.exchange.series.add_duration(duration);
        }
        let bytes = self.exchange.output.get().bytes;
        self.observer.report(&self.exchange, Stage::Finished { duration, bytes });
    }
}

impl EncodeMetric for Exported {
    fn encode(&self, encoder: MetricEncoder<'_>) -> fmt::Result {
        (self.encode)(&self.observer, encoder)
    }

    fn metric_type(&self) -> MetricType {
        self.kind
    }

    fn is_empty(&self) -> bool {
        self.observer.0.metrics.is_empty()
    }
}
