//! Measures what a load costs the server, less its idle cost, and collects the facts that a report names.

mod lateness;
mod subject;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::lateness::Lateness;
use crate::client::{ApiRequest, ClientOptions, Encoding, LoadClient};
use crate::report::subject::Subject;
use crate::report::{Figure, Row};
use crate::run::{Endpoint, RunError, Tally};
use crate::server_cost::{IdleCost, Scrape, ScrapeError};
use crate::servers::{ServerPid, UsageSnapshot};
use crate::target::meter::{Meter, MeterOptions, Scraper};

/// A measurement that has begun.
pub(crate) struct Window<'a> {
    endpoint: &'a Endpoint,
    scrape: Option<Scrape>,
    usage: UsageSnapshot,
    opened: Instant,
    lateness: Lateness,
}

/// The idle costs that are known so far. Compared endpoints often lead to one apiserver, and a separate correction for each
/// would add their noise to the ratio.
#[derive(Default)]
struct IdleCosts {
    apiservers: Vec<IdleCost>,
    /// The cores that each local process used.
    processes: BTreeMap<ServerPid, f64>,
}

/// Identifies each endpoint's server and measures its idle cost, for all later rows.
pub async fn attach_meters(endpoints: Vec<&mut Endpoint>, options: &MeterOptions) -> Result<(), RunError> {
    let mut idle = IdleCosts::default();
    for endpoint in endpoints {
        // The first meter has only the options, which the progress lines need.
        endpoint.target.meter = Arc::new(Meter { options: options.clone(), ..Meter::default() });
        let meter = endpoint.until_stopped(Box::pin(Meter::calibrate(endpoint, options, &mut idle))).await?;
        endpoint.target.meter = Arc::new(meter);
    }
    Ok(())
}

impl Endpoint {
    /// A copy without a meter, for a load that has no row of its own.
    pub(crate) fn unmetered(&self) -> Self {
        let mut endpoint = self.clone();
        endpoint.target.meter = Arc::default();
        endpoint
    }
}

impl Meter {
    async fn calibrate(
        endpoint: &Endpoint,
        options: &MeterOptions,
        known: &mut IdleCosts,
    ) -> Result<Self, RunError> {
        let client_options =
            ClientOptions { connections: 1, encoding: Encoding::Identity, ..endpoint.client_options };
        let client = LoadClient::new(endpoint.target.clone(), client_options, endpoint.lifecycle.clone());
        let subject = Mutex::new(Subject::identify(&client).await?);
        let mut meter = Self { options: options.clone(), subject, ..Self::default() };
        let twice = async || Ok([read_metrics(client.clone()).await?, read_metrics(client.clone()).await?]);
        let scrapes = if options.scrapes { meter.or_note(twice().await) } else { None };
        let has_new_apiserver =
            scrapes.as_ref().is_some_and(|[first, _]| known.of_apiserver(first).is_none());
        let has_new_process = endpoint.pids.iter().any(|pid| !known.processes.contains_key(pid));
        if !options.idle.is_zero() && (has_new_apiserver || has_new_process) {
            known.wait_idle(endpoint, options.idle).await?;
        }
        meter.idle_cores = known.cores_of(&endpoint.pids);
        let Some([first, second]) = scrapes else { return Ok(meter) };
        let idle = async {
            let idle = match known.of_apiserver(&first) {
                Some(idle) => idle,
                None if options.idle.is_zero() => IdleCost::new(&first, &second, None)?,
                None => IdleCost::new(&first, &second, Some(&read_metrics(client.clone()).await?))?,
            };
            if !read_metrics(endpoint.client()).await?.is_same_instance(&first) {
                meter.note("connections reach different apiservers, and the cost is that of only one");
            }
            Ok(idle)
        };
        let idle = meter.or_note(idle.await);
        known.apiservers.extend(idle);
        let read = Box::new(move || read_metrics(client.clone()).boxed());
        Ok(Self { scraper: idle.map(|idle| Scraper { read, idle }), ..meter })
    }

    fn or_note<T>(&self, result: Result<T, ScrapeError>) -> Option<T> {
        result.inspect_err(|error| self.note(&format!("the apiserver's cost is not reported: {error}"))).ok()
    }
}

impl IdleCosts {
    fn of_apiserver(&self, scrape: &Scrape) -> Option<IdleCost> {
        self.apiservers.iter().find(|idle| idle.applies_to(scrape)).copied()
    }

    fn cores_of(&self, pids: &[ServerPid]) -> f64 {
        // Unlike `sum`, this gives a positive zero for no processes.
        pids.iter().filter_map(|pid| self.processes.get(pid)).fold(0.0, |sum, cores| sum + cores)
    }

    /// Waits for the idle period, and records the usage of those of the endpoint's processes that are new.
    async fn wait_idle(&mut self, endpoint: &Endpoint, period: Duration) -> Result<(), RunError> {
        endpoint.announce(&format!("measuring the idle cost for {:.1} s", period.as_secs_f64()));
        let before = UsageSnapshot::of(&endpoint.pids)?;
        let started = Instant::now();
        sleep(period).await;
        for usage in UsageSnapshot::of(&endpoint.pids)?.since(&before) {
            self.processes.entry(usage.pid).or_insert(usage.cpu_seconds / started.elapsed().as_secs_f64());
        }
        Ok(())
    }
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
        let after = scrape(self.endpoint).await;
        if let (Some(scraper), Some(before), Some(after)) = (&meter.scraper, &self.scrape, after) {
            let cost = scraper.idle.cost(before, &after, tally.sources.answered_by_apiserver());
            row.figures.extend(meter.or_note(cost).into_iter().flatten());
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
