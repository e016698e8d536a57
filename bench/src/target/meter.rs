//! The options and state that all measurements of one target share.

use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::report::subject::Subject;
use crate::server_cost::{IdleCost, Scrape, ScrapeError};

/// The options for measuring the server's cost.
#[derive(Clone, Default)]
pub struct MeterOptions {
    /// Whether to read the server's `/metrics`.
    pub scrapes: bool,
    /// The length of the idle period. With zero, no idle cost is subtracted.
    pub idle: Duration,
    /// A function that is awaited with `begin` before each measurement, and with `end` after it.
    pub step: Option<fn(&'static str) -> BoxFuture<'static, ()>>,
    /// Gets the name of each step of the run as it begins.
    pub progress: Option<watch::Sender<String>>,
}

/// The meter of one endpoint. The default sends no requests.
#[derive(Default)]
pub(crate) struct Meter {
    pub(crate) options: MeterOptions,
    pub(crate) scraper: Option<Scraper>,
    /// The cores that the endpoint's local processes used while idle.
    pub(crate) idle_cores: f64,
    pub(crate) subject: Mutex<Subject>,
}

pub(crate) struct Scraper {
    /// Reads the metrics, always over one connection, which a load balancer keeps at one instance.
    pub(crate) read: Box<dyn Fn() -> BoxFuture<'static, Result<Scrape, ScrapeError>> + Send + Sync>,
    pub(crate) idle: IdleCost,
}

impl Meter {
    /// Adds a sentence to the report, once.
    pub(crate) fn note(&self, text: &str) {
        self.subject.lock().notes.insert(text.to_owned());
    }

    /// Records that the load reads at least `count` objects of a resource.
    pub(crate) fn record_objects(&self, resource: &str, count: usize) {
        let mut subject = self.subject.lock();
        if subject.objects.get(resource).is_none_or(|known| *known < count) {
            subject.objects.insert(resource.to_owned(), count);
        }
    }
}
