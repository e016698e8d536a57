//! Measures what a load costs the server, less its idle cost, and collects the facts that a report names.

mod lateness;
mod subject;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::lateness::Lateness;
use super::client::{ApiRequest, ClientOptions, Encoding, LoadClient};
use super::report::subject::Subject;
use super::report::{Figure, Row};
use super::run::{Endpoint, RunError, Tally};
use super::server_cost::{IdleCost, Scrape, ScrapeError};
use super::servers::UsageSnapshot;
use super::target::meter::{Meter, MeterOptions, Scraper};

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
        let twice = async || Ok([read_metrics(client.clone()).await?, read_metrics(client.clone()).await?]);
        let scrapes = if options.scrapes { meter.or_note(twice().await) } else { None };
        if !options.idle.is_zero() && (scrapes.is_some() || !endpoint.pids.is_empty()) {
            meter.idle_cores = idle_cores(endpoint, options.idle).await?;
        }
        let Some([first, second]) = scrapes else { return Ok(meter) };
        let idle = async {
            let third = if options.idle.is_zero() { None } else { Some(read_metrics(client.clone()).await?) };
            if !read_metrics(endpoint.client()).await?.is_same_instance(&first) {
                meter.note("connections reach different apiservers, and the cost is that of only one");
            }
            IdleCost::new(&first, &second, third.as_ref())
        };
        let idle = meter.or_note(idle.await);
        let read = Box::new(move || read_metrics(client.clone()).boxed());
        Ok(Self { scraper: idle.map(|idle| Scraper { read, idle }), ..meter })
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

async fn read_metrics(client: LoadClient) -> Result<Scrape, ScrapeError> {
    let at = Instant::now();
    let body = client.fetch(&ApiRequest { accept: "text/plain", ..ApiRequest::get("/metrics") }).await;
    let body = body.map_err(|error| ScrapeError::Request(error.to_string()))?;
    Scrape::parse(&String::from_utf8_lossy(&body), at)
}

async fn scrape(endpoint: &Endpoint) -> Option<Scrape> {
    let meter = &endpoint.target.meter;
    let read = (meter.scraper.as_ref()?.read)();
    meter.or_note(endpoint.lifecycle.token().run_until_cancelled(read).await?)
}

async fn step(endpoint: &Endpoint, word: &'static str) {
    if let Some(step) = endpoint.target.meter.options.step {
        endpoint.lifecycle.token().run_until_cancelled(step(word)).await;
    }
}
