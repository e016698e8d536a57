//! Measures what a load costs the server, less its idle cost, and collects the facts that a report names.

mod lateness;
mod metrics;
mod subject;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::lateness::Lateness;
use self::metrics::{IdleCost, Scrape, ScrapeError};
pub(crate) use self::subject::Subject;
use super::client::{ClientOptions, Encoding, LoadClient};
use super::report::{Figure, Row};
use super::run::{Endpoint, RunError, Tally};
use super::servers::UsageSnapshot;

/// What to measure besides the responses.
#[derive(Clone, Copy, Default)]
pub struct MeterOptions {
    /// Whether to read the server's `/metrics`.
    pub scrapes: bool,
    /// The length of the idle period. With zero, no idle cost is subtracted.
    pub idle: Duration,
    /// Is awaited with `begin` before each measurement, and with `end` after it.
    pub step: Option<fn(&'static str) -> BoxFuture<'static, ()>>,
}

/// The meter of one endpoint. The default sends no requests.
#[derive(Default)]
pub(crate) struct Meter {
    options: MeterOptions,
    scraper: Option<Scraper>,
    /// The cores that the endpoint's local processes used while idle.
    idle_cores: f64,
    pub(crate) subject: Mutex<Subject>,
}

struct Scraper {
    /// It has one connection, which a load balancer keeps at one instance.
    client: LoadClient,
    idle: IdleCost,
}

/// A measurement that has begun.
pub(crate) struct Window<'a> {
    endpoint: &'a Endpoint,
    scrape: Option<Scrape>,
    usage: UsageSnapshot,
    opened: Instant,
    lateness: Lateness,
}

/// Identifies the endpoint's server and measures its idle cost, for all later rows.
pub async fn attach_meter(endpoint: &mut Endpoint, options: MeterOptions) -> Result<(), RunError> {
    let meter = endpoint.until_stopped(Box::pin(Meter::calibrate(endpoint, options))).await?;
    endpoint.target.meter = Arc::new(meter);
    Ok(())
}

impl Endpoint {
    /// This endpoint for a load that has no row of its own.
    pub(super) fn unmetered(&self) -> Self {
        let mut endpoint = self.clone();
        endpoint.target.meter = Arc::default();
        endpoint
    }
}

impl Meter {
    async fn calibrate(endpoint: &Endpoint, options: MeterOptions) -> Result<Self, RunError> {
        let manner = ClientOptions { connections: 1, encoding: Encoding::Identity, ..endpoint.manner };
        let client = LoadClient::new(endpoint.target.clone(), manner, endpoint.lifecycle.clone());
        let subject = Mutex::new(Subject::identify(&client).await?);
        let mut meter = Self { options, subject, ..Self::default() };
        let twice = async || Ok([Scrape::read(&client).await?, Scrape::read(&client).await?]);
        let scrapes = if options.scrapes { meter.or_note(twice().await) } else { None };
        if !options.idle.is_zero() && (scrapes.is_some() || !endpoint.pids.is_empty()) {
            meter.idle_cores = idle_cores(endpoint, options.idle).await?;
        }
        let Some([first, second]) = scrapes else { return Ok(meter) };
        let idle = async {
            let third = if options.idle.is_zero() { None } else { Some(Scrape::read(&client).await?) };
            if !Scrape::read(&endpoint.client()).await?.is_same_instance(&first) {
                meter.note("connections reach different apiservers, and the cost is that of only one");
            }
            IdleCost::new(&first, &second, third.as_ref())
        };
        let idle = meter.or_note(idle.await);
        Ok(Self { scraper: idle.map(|idle| Scraper { client, idle }), ..meter })
    }

    /// Adds a sentence to the report, once.
    pub(crate) fn note(&self, text: &str) {
        self.subject.lock().notes.insert(text.to_owned());
    }

    /// Records that the load reads at least so many objects of a resource.
    pub(crate) fn record_objects(&self, resource: &str, count: usize) {
        let mut subject = self.subject.lock();
        if subject.objects.get(resource).is_none_or(|known| *known < count) {
            subject.objects.insert(resource.to_owned(), count);
        }
    }

    fn or_note<T>(&self, result: Result<T, ScrapeError>) -> Option<T> {
        result.inspect_err(|error| self.note(&format!("the apiserver's cost is not reported: {error}"))).ok()
    }
}

async fn idle_cores(endpoint: &Endpoint, period: Duration) -> Result<f64, RunError> {
    let before = UsageSnapshot::of(&endpoint.pids)?;
    let started = Instant::now();
    sleep(period).await;
    let used = UsageSnapshot::of(&endpoint.pids)?.since(&before);
    Ok(used.iter().fold(0.0, |sum, usage| sum + usage.cpu_seconds) / started.elapsed().as_secs_f64())
}

impl<'a> Window<'a> {
    /// Begins a measurement. The scrapes lie outside of it.
    pub(crate) async fn open(endpoint: &'a Endpoint) -> Result<Self, RunError> {
        step(endpoint, "begin").await;
        let scrape = scrape(endpoint).await;
        let lateness = Lateness::start(&endpoint.lifecycle);
        Ok(Self { endpoint, scrape, usage: endpoint.usage_snapshot()?, opened: Instant::now(), lateness })
    }

    /// Ends the measurement, and returns its row.
    pub(crate) async fn close(self, tally: &Tally) -> Result<Row, RunError> {
        let meter = &self.endpoint.target.meter;
        let mut row = self.endpoint.row(tally, &self.usage)?;
        row.seconds = self.opened.elapsed().as_secs_f64();
        row.background_cpu_seconds = meter.idle_cores * row.seconds;
        row.figures.extend(tally.sources.figures());
        row.figures
            .push(Figure { what: Figure::LATENESS, value: self.lateness.longest().as_secs_f64() * 1e3 });
        if let (Some(scraper), Some(before), Some(after)) =
            (&meter.scraper, &self.scrape, scrape(self.endpoint).await)
        {
            row.figures.extend(meter.or_note(scraper.idle.cost(before, &after)).into_iter().flatten());
            if after.has_missed(before, tally.sources.direct) {
                meter.note("the scraped apiserver counted only a part of the requests, so other instances bore the rest of the cost");
            }
        }
        step(self.endpoint, "end").await;
        Ok(row)
    }
}

async fn scrape(endpoint: &Endpoint) -> Option<Scrape> {
    let meter = &endpoint.target.meter;
    let read = Box::pin(Scrape::read(&meter.scraper.as_ref()?.client));
    meter.or_note(endpoint.lifecycle.token().run_until_cancelled(read).await?)
}

async fn step(endpoint: &Endpoint, word: &'static str) {
    if let Some(step) = endpoint.target.meter.options.step {
        endpoint.lifecycle.token().run_until_cancelled(step(word)).await;
    }
}
