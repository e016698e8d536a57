//! Profile workload: phases of weighted requests for any resource, from a load profile of kperf.

mod file;
mod mapping;
mod picker;
mod request;
mod sender;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

pub use self::mapping::ProfileError;
pub(crate) use self::picker::RequestPicker;
use self::request::ProfileRequest;
use self::sender::Sender;
use crate::client::{ClientOptions, Encoding, HttpVersion, LoadClient};
use crate::meter::Window;
use crate::report::Row;
use crate::run::{Endpoint, Outcome, RunError, SendLimits, Tally, keep_if_stopped};
use crate::schedule::{AchievedFraction, Plan, Rate, Round};

/// How long after a phase's duration its late requests are still sent.
const OVERTIME: Duration = Duration::from_secs(2);

/// A valid load profile. Its numbers are those of all runners together.
pub struct Profile {
    phases: Vec<Phase>,
    connections: usize,
    is_http1: bool,
    accept: &'static str,
    /// Bearer tokens, assigned to the connections round-robin. If empty, all use the endpoint's credentials.
    pub tokens: Vec<String>,
}

/// One spec of a profile. It has a total, a duration or both.
struct Phase {
    /// `None` sends the next request whenever one completes.
    rate: Option<Rate>,
    total: Option<u64>,
    duration: Option<Duration>,
    in_flight: usize,
    retries: u32,
    requests: Vec<Arc<ProfileRequest>>,
}

/// The outcomes of one kind of request in one round.
struct RequestKindTally {
    sent: u64,
    tally: Tally,
}

impl Profile {
    /// Makes every phase send this many requests, whatever its duration.
    pub fn set_total(&mut self, total: u64) {
        for phase in &mut self.phases {
            phase.total = Some(total);
            phase.duration = None;
        }
    }

    /// Sets the rate of every phase.
    pub fn set_rate(&mut self, rate: Rate) {
        for phase in &mut self.phases {
            phase.rate = Some(rate);
        }
    }

    /// The name of the first request that writes.
    pub fn first_write(&self) -> Option<&str> {
        let mut requests = self.phases.iter().flat_map(|phase| &phase.requests);
        requests.find(|request| request.is_write()).map(|request| request.label.as_str())
    }

    pub(crate) fn planned(&self) -> Duration {
        let planned = self.phases.iter().map(|phase| {
            let schedule = phase.plan().begin(Instant::now());
            phase.duration.unwrap_or_else(|| schedule.time_for(schedule.len()))
        });
        planned.sum()
    }

    /// A picker for each phase, for an endpoint that has not been measured yet.
    pub(crate) fn pickers(&self) -> Vec<RequestPicker> {
        self.phases.iter().map(|phase| RequestPicker::new(&phase.requests, self.connections)).collect()
    }

    /// Measures one round of each phase.
    pub(crate) async fn run(
        &self,
        endpoint: &Endpoint,
        round: Round,
        pickers: &mut [RequestPicker],
        rows: &mut Vec<Row>,
    ) -> Result<(), RunError> {
        endpoint.announce(&round.describe("connecting"));
        let clients = self.connect(endpoint).await?;
        for (index, (phase, picker)) in self.phases.iter().zip(pickers).enumerate() {
            if endpoint.lifecycle.is_stopping() {
                break;
            }
            let name = format!("phase {}", index + 1);
            endpoint.announce(&round.describe(&format!("{name} of {}", self.phases.len())));
            let sender = Sender::new(endpoint, self.accept, phase.retries);
            rows.extend(phase.run(&name, &sender, &clients, round, picker).await?);
        }
        Ok(())
    }

    async fn connect(&self, endpoint: &Endpoint) -> Result<Vec<LoadClient>, RunError> {
        let wire = if self.is_http1 { HttpVersion::Http1 } else { endpoint.client_options.wire };
        let in_flight = self.phases.iter().map(|phase| phase.in_flight).max().unwrap_or(1);
        let streams = if wire == HttpVersion::Http1 { in_flight.div_ceil(self.connections) } else { 1 };
        let client_options = ClientOptions { wire, connections: 1, encoding: Encoding::Gzip };
        Endpoint { client_options, ..endpoint.clone() }
            .separate_clients(self.connections, streams, &self.tokens)
            .await
    }
}

impl Phase {
    fn plan(&self) -> Plan {
        Plan {
            most: self.total,
            ..Plan::steady(self.rate.unwrap_or(Rate::MAX), self.duration.unwrap_or(Duration::MAX))
        }
    }

    /// Returns the row of all requests, and one for each kind if there are several.
    async fn run(
        &self,
        name: &str,
        sender: &Arc<Sender>,
        clients: &[LoadClient],
        round: Round,
        picker: &mut RequestPicker,
    ) -> Result<Vec<Row>, RunError> {
        let window = Window::open(&sender.endpoint).await?;
        let start = Instant::now();
        let schedule = self.plan().part(round.of).begin(start);
        let overtime = self.rate.map_or(Duration::ZERO, |_| OVERTIME);
        let until = self.duration.map(|duration| start + duration / round.of + overtime);
        let send = |_, due| {
            let (request, connection) = picker.pick();
            let client = clients[connection].clone();
            let since = if self.rate.is_some() { due } else { Instant::now() };
            let sender = sender.clone();
            async move { Ok((sender.send(&client, &request, since).await?, request)) }
        };
        let mut kinds = BTreeMap::new();
        for request in &self.requests {
            kinds
                .entry(request.label.as_str())
                .or_insert_with(|| RequestKindTally { sent: 0, tally: Tally::new(start) });
        }
        let mut all = Tally::new(start);
        let record = |(outcome, request): (Outcome, Arc<ProfileRequest>)| {
            if let Some(kind) = kinds.get_mut(request.label.as_str()) {
                kind.record(&outcome);
            }
            all.record(outcome);
        };
        let limits = SendLimits { in_flight: self.in_flight, until };
        keep_if_stopped(sender.endpoint.run_within(schedule, limits, send, record).await)?;
        sender.add_attempts(&mut all);
        let mut row = Row { what: name.to_owned(), checked: all.count(), ..window.close(&all).await? };
        row.planned_rate = self.rate.map(Rate::per_second);
        let answered = answered(&all, kinds.values().map(|kind| kind.sent).sum());
        row.set_achieved(if self.rate.is_some() { all.achieved(&schedule) } else { answered });
        let mut rows = vec![row.clone()];
        if kinds.len() > 1 {
            for (label, kind) in &kinds {
                // A kind that no round has sent gets a void row, so that no requirement is met without it.
                if kind.sent > 0 || (round.is_last() && !picker.has_sent(label)) {
                    rows.push(kind.row(label, &row));
                }
            }
        }
        Ok(rows)
    }
}

impl RequestKindTally {
    fn record(&mut self, outcome: &Outcome) {
        self.sent += 1;
        match *outcome {
            Outcome::Succeeded { latency, at, bytes, wire_bytes } => {
                self.tally.record(Outcome::Succeeded { latency, at, bytes, wire_bytes });
            }
            Outcome::Failed(ref error) => self.tally.record_failure(error),
        }
    }

    fn row(&self, label: &str, phase: &Row) -> Row {
        let held = AchievedFraction(answered(&self.tally, self.sent).0.min(phase.held.0));
        Row {
            what: format!("{}, {label}", phase.what),
            seconds: phase.seconds,
            held,
            void: phase.void || held.is_void(),
            ..self.tally.row(&phase.endpoint)
        }
    }
}

/// The share of `sent` requests that succeeded; zero if there were none.
fn answered(tally: &Tally, sent: u64) -> AchievedFraction {
    AchievedFraction(tally.count() as f64 / sent.max(1) as f64)
}
