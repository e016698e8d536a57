//! Shared by all scenarios: the endpoint under test, request pacing and run errors.

mod tally;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use weir_daemon::Lifecycle;

pub use self::tally::{Outcome, Tally};
use super::check::{Truth, Wrong};
use super::client::{Ask, Client, Manner, RequestError};
use super::collection::Kind;
use super::decode::{ObjectRead, ReadError};
use super::report::Row;
use super::schedule::{Held, Schedule};
use super::servers::{NoProcess, Reading, ServerPid};
use super::target::{Target, TargetError};
use super::writer::Writer;

/// An endpoint under test.
#[derive(Clone)]
pub struct Endpoint {
    /// Its name in reports.
    pub name: String,
    /// Its address and credentials.
    pub target: Target,
    /// The processes that serve it.
    pub pids: Vec<ServerPid>,
    /// Where writes go, if two compared endpoints share one write target.
    pub writes: Option<Arc<Writes>>,
    /// Connection options for its clients.
    pub manner: Manner,
    /// Owner of the generator's tasks.
    pub lifecycle: Lifecycle,
}

/// The endpoint that receives the writes of a comparison.
#[derive(Clone)]
pub struct Writes {
    /// Its address and credentials.
    pub target: Target,
    /// The other compared endpoint's processes, if the cost of writes is to be subtracted from its results.
    pub pids: Vec<ServerPid>,
}

/// An error that aborts a run.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The endpoint returned an incorrect response.
    #[error("INCORRECT RESPONSE from {endpoint}: {what}: {wrong}")]
    Wrong {
        /// The endpoint's name.
        endpoint: String,
        /// The request.
        what: String,
        /// The violation.
        wrong: Box<Wrong>,
    },
    /// A response could not be decoded.
    #[error("UNDECODABLE RESPONSE from {endpoint}: {what}")]
    Unreadable {
        /// The endpoint's name.
        endpoint: String,
        /// The request.
        what: String,
        /// The decoding error.
        #[source]
        source: ReadError,
    },
    /// Some watches did not deliver the last write in time.
    #[error(
        "INCORRECT RESPONSE from {endpoint}: {watchers} watches did not deliver the last write within {} s",
        .limit.as_secs()
    )]
    Silent {
        /// The endpoint's name.
        endpoint: String,
        /// Number of such watches.
        watchers: usize,
        /// The timeout.
        limit: Duration,
    },
    /// A request that the measurement depends on failed.
    #[error("{what}")]
    Request {
        /// The operation.
        what: &'static str,
        /// The request's error.
        #[source]
        source: RequestError,
    },
    /// The cluster has none of the generator's objects of this kind.
    #[error("there are no {0} in weir-bench-* namespaces: run `weir bench fill --kind {0}` first")]
    Empty(Kind),
    /// The target is invalid.
    #[error(transparent)]
    Target(#[from] TargetError),
    /// A server process cannot be monitored.
    #[error(transparent)]
    Process(#[from] NoProcess),
    /// The scenario cannot run under the current conditions.
    #[error("{0}")]
    Unfit(String),
    /// The run was cancelled.
    #[error("the run was interrupted")]
    Stopped,
}

/// Maximum number of requests in flight. Further requests wait, and their latency still counts from their
/// scheduled time.
const UNDER_WAY: usize = 4_096;

/// Scheduling slack that is not charged to the server: up to 1 ms for the timer and 1 ms for a busy runtime.
const TICK: Duration = Duration::from_millis(2);

// === impl Endpoint ===

impl Endpoint {
    /// Creates a client with its own connections.
    pub fn client(&self) -> Client {
        Client::new(self.target.clone(), self.manner, self.lifecycle.clone())
    }

    /// Creates a client for the write target, with its own connections.
    pub fn writing_client(&self) -> Client {
        let target = self.writes.as_ref().map_or(&self.target, |writes| &writes.target);
        Client::new(target.clone(), self.manner, self.lifecycle.clone())
    }

    /// Current resource usage of the endpoint's processes, followed by those of [`Writes`].
    pub fn reading(&self) -> Result<Reading, NoProcess> {
        let writes = self.writes.iter().flat_map(|writes| &writes.pids);
        let pids: Vec<_> = self.pids.iter().chain(writes).copied().collect();
        Reading::of(&pids)
    }

    /// Builds a row from `tally` and the processes' resource usage since `before`.
    pub(crate) fn row(&self, tally: &Tally, before: &Reading) -> Result<Row, NoProcess> {
        let after = self.reading()?;
        let mut servers = after.since(before);
        let others = servers.split_off(self.pids.len());
        Ok(Row {
            count: tally.count(),
            latency: tally.latency.ranks(),
            curve: tally.latency.curve(),
            bytes: tally.bytes,
            wire_bytes: tally.wire_bytes,
            servers,
            other_cpu_seconds: others.iter().map(|usage| usage.cpu_seconds).sum(),
            own_cpu_seconds: after.own_since(before),
            failures: tally.failures(),
            timeline: tally.seconds(),
            ..Row::empty(&self.name, Held(1.0))
        })
    }

    /// Creates a client with at least `connections` connections.
    pub fn client_with(&self, connections: usize) -> Client {
        let manner = Manner { connections: self.manner.connections.max(connections), ..self.manner };
        Client::new(self.target.clone(), manner, self.lifecycle.clone())
    }

    /// One target per token, or the endpoint's own target if there are no tokens.
    pub fn targets(&self, tokens: &[String]) -> Result<Vec<Target>, RunError> {
        if tokens.is_empty() {
            return Ok(vec![self.target.clone()]);
        }
        tokens.iter().map(|token| Ok(self.target.as_token(token)?)).collect()
    }

    /// Creates `count` clients that share no connections, each with capacity for `watches` watches. They
    /// connect up front: otherwise concurrent watches would each dial, and the server would pay for
    /// handshakes that no real client makes.
    pub async fn separate_clients(
        &self,
        count: usize,
        watches: usize,
        tokens: &[String],
    ) -> Result<Vec<Client>, RunError> {
        let manner = Manner { connections: self.manner.wire.connections_for(watches), ..self.manner };
        let (ask, mut clients) = (Ask::get("/version"), Vec::new());
        for target in self.targets(tokens)?.into_iter().cycle().take(count) {
            let client = Client::new(target, manner, self.lifecycle.clone());
            client.fetch(&ask).await.map_err(|source| RunError::Request { what: "connect", source })?;
            clients.push(client);
        }
        Ok(clients)
    }

    /// A writer of the generator's own objects.
    pub async fn writer(&self, kind: Kind) -> Result<Writer, RunError> {
        let client = self.writing_client();
        let truth = self.truth(&client, kind).await?;
        Ok(Writer::new(client, truth))
    }

    /// Lists the generator's objects to build the expected state. Fails if there are none.
    pub async fn truth(&self, client: &Client, kind: Kind) -> Result<Truth, RunError> {
        let truth = self.truth_or_empty(client, kind).await?;
        if truth.is_empty() { Err(RunError::Empty(kind)) } else { Ok(truth) }
    }

    /// Like [`Self::truth`], but accepts an empty collection.
    pub async fn truth_or_empty(&self, client: &Client, kind: Kind) -> Result<Truth, RunError> {
        let ask = Ask::get(kind.collection(""));
        let body = client.fetch(&ask).await;
        let body = body.map_err(|source| RunError::Request { what: "list the existing objects", source })?;
        let (rv, objects) =
            ObjectRead::parse_list(&body).map_err(|source| self.unreadable(&ask.path, source))?;
        Ok(Truth::new(kind, rv, objects))
    }

    /// The error for an incorrect response to the request `what`.
    pub fn wrong(&self, what: &str, wrong: Wrong) -> RunError {
        RunError::Wrong { endpoint: self.name.clone(), what: what.to_owned(), wrong: Box::new(wrong) }
    }

    /// The error for an undecodable response to the request `what`.
    pub fn unreadable(&self, what: &str, source: ReadError) -> RunError {
        RunError::Unreadable { endpoint: self.name.clone(), what: what.to_owned(), source }
    }

    /// Spawns each request at its scheduled time and passes its outcome to `take`. Stops at the first error.
    pub async fn paced<T, F>(
        &self,
        schedule: Schedule,
        mut ask: impl FnMut(u64, Instant) -> F,
        mut take: impl FnMut(T),
    ) -> Result<(), RunError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, RunError>> + Send + 'static,
    {
        let (outcomes, mut come) = mpsc::channel(UNDER_WAY);
        let under_way = Arc::new(Semaphore::new(UNDER_WAY));
        let mut number = 0;
        let mut outcomes = Some(outcomes);
        loop {
            let due = schedule.due(number);
            let room = async {
                tokio::time::sleep_until(due).await;
                under_way.clone().acquire_owned().await
            };
            tokio::select! {
                biased;
                () = self.lifecycle.token().cancelled() => return Err(RunError::Stopped),
                outcome = come.recv() => match outcome {
                    Some(outcome) => take(outcome?),
                    None => return Ok(()),
                },
                permit = room, if outcomes.is_some() => {
                    let asked = ask(number, since(due));
                    let outcomes_of_task = outcomes.clone();
                    self.lifecycle.spawn("request", async move {
                        let outcome = asked.await;
                        drop(permit);
                        if let Some(outcomes) = outcomes_of_task {
                            // The receiver is dropped after an error.
                            let _ = outcomes.send(outcome).await;
                        }
                    });
                    number += 1;
                    if number == schedule.len() {
                        outcomes = None;
                    }
                }
            }
        }
    }
}

/// Start time for a request's latency: now, or its scheduled time if the generator is more than `TICK` late.
fn since(due: Instant) -> Instant {
    let now = Instant::now();
    if now.saturating_duration_since(due) <= TICK { now } else { due }
}
