//! Profile workload: phases of weighted requests for any resource, from a load profile of kperf.

mod file;
mod mapping;
mod request;
mod sender;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

pub use self::mapping::ProfileError;
use self::request::ProfileRequest;
use self::sender::Sender;
use super::client::{ClientOptions, Encoding, HttpVersion, LoadClient};
use super::meter::Window;
use super::report::Row;
use super::run::{Endpoint, Outcome, RunError, SendLimits, Tally, keep_if_stopped};
use super::schedule::{AchievedFraction, Plan, Rate};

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

impl Profile {
    /// The name of the first request that writes.
    pub fn first_write(&self) -> Option<&str> {
        let mut requests = self.phases.iter().flat_map(|phase| &phase.requests);
        requests.find(|request| request.is_write()).map(|request| request.label.as_str())
    }

    pub(super) fn planned(&self) -> Duration {
        let planned = self.phases.iter().map(|phase| {
            let schedule = phase.plan().begin(Instant::now());
            phase.duration.unwrap_or_else(|| schedule.time_for(schedule.len()))
        });
        planned.sum()
    }

    /// Measures one of `rounds` equal parts of each phase.
    pub(super) async fn run(
        &self,
        endpoint: &Endpoint,
        rounds: u32,
        rows: &mut Vec<Row>,
    ) -> Result<(), RunError> {
        let clients = self.connect(endpoint).await?;
        for (index, phase) in self.phases.iter().enumerate() {
            if endpoint.lifecycle.is_stopping() {
                break;
            }
            let sender = Sender::new(endpoint, self.accept, phase.retries);
            rows.extend(phase.run(&format!("phase {}", index + 1), &sender, &clients, rounds).await?);
        }
        Ok(())
    }

    async fn connect(&self, endpoint: &Endpoint) -> Result<Vec<LoadClient>, RunError> {
        let wire = if self.is_http1 { HttpVersion::Http1 } else { endpoint.manner.wire };
        let in_flight = self.phases.iter().map(|phase| phase.in_flight).max().unwrap_or(1);
        let streams = if wire == HttpVersion::Http1 { in_flight.div_ceil(self.connections) } else { 1 };
        let manner = ClientOptions { wire, connections: 1, encoding: Encoding::Gzip };
        Endpoint { manner, ..endpoint.clone() }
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
        rounds: u32,
    ) -> Result<Vec<Row>, RunError> {
        let window = Window::open(&sender.endpoint).await?;
        let start = Instant::now();
        let schedule = self.plan().part(rounds).begin(start);
        let overtime = self.rate.map_or(Duration::ZERO, |_| OVERTIME);
        let until = self.duration.map(|duration| start + duration / rounds + overtime);
        let mut sent = vec![0; self.requests.len()];
        let send = |number: u64, due| {
            let request = self.next_request(&mut sent);
            let client = clients[number as usize % clients.len()].clone();
            let since = if self.rate.is_some() { due } else { Instant::now() };
            let sender = sender.clone();
            async move { Ok((sender.send(&client, &request, since).await?, request)) }
        };
        let mut kinds: BTreeMap<_, _> =
            self.requests.iter().map(|request| (request.label.clone(), Tally::new(start))).collect();
        let mut all = Tally::new(start);
        let record = |(outcome, request): (Outcome, Arc<ProfileRequest>)| {
            match (kinds.get_mut(&request.label), &outcome) {
                (Some(kind), &Outcome::Answered { latency, at, bytes, wire_bytes }) => {
                    kind.record(Outcome::Answered { latency, at, bytes, wire_bytes });
                }
                (Some(kind), Outcome::Failed(error)) => kind.record_failure(error),
                (None, _) => {}
            }
            all.record(outcome);
        };
        let limits = SendLimits { in_flight: self.in_flight, until };
        keep_if_stopped(sender.endpoint.run_within(schedule, limits, send, record).await)?;
        sender.add_attempts(&mut all);
        let mut row = Row { what: name.to_owned(), checked: all.count(), ..window.close(&all).await? };
        row.planned_rate = self.rate.map(Rate::per_second);
        let answered = AchievedFraction(all.count() as f64 / sent.iter().sum::<u64>().max(1) as f64);
        row.set_achieved(if self.rate.is_some() { all.achieved(&schedule) } else { answered });
        let parts = kinds.iter().filter(|_| kinds.len() > 1).map(|(label, tally)| Row {
            what: format!("{name}, {label}"),
            seconds: row.seconds,
            held: row.held,
            void: row.void,
            ..tally.row(&row.endpoint)
        });
        Ok(std::iter::once(row.clone()).chain(parts).collect())
    }

    /// The request that is furthest behind its share. Unlike a random choice, this gives compared endpoints the same load.
    fn next_request(&self, sent: &mut [u64]) -> Arc<ProfileRequest> {
        let turn = |index: &usize| (sent[*index] as f64 + 0.5) / f64::from(self.requests[*index].shares);
        let next = (0..sent.len()).min_by(|a, b| turn(a).total_cmp(&turn(b))).unwrap_or_default();
        sent[next] += 1;
        self.requests[next].clone()
    }
}
