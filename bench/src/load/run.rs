//! What all measurements share: an endpoint with its processes, requests by a schedule, and what their answers come to.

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
use super::reading::{ObjectRead, ReadError};
use super::schedule::Schedule;
use super::servers::{NoProcess, Reading, ServerPid};
use super::target::{Target, TargetError};
use super::writer::Writer;

/// An endpoint that is measured.
#[derive(Clone)]
pub struct Endpoint {
    /// What rows call it.
    pub name: String,
    /// Where it is.
    pub target: Target,
    /// The processes that serve it.
    pub pids: Vec<ServerPid>,
    /// Where its objects are written, if that is the same for two that are compared.
    pub writes: Option<Arc<Writes>>,
    /// How clients connect.
    pub manner: Manner,
    /// The tasks of the generator.
    pub lifecycle: Lifecycle,
}

/// The endpoint that takes the writes of a comparison.
#[derive(Clone)]
pub struct Writes {
    /// Where it is.
    pub target: Target,
    /// The processes of the other one that is compared, if what the writes cost them is to be taken off its figures.
    pub pids: Vec<ServerPid>,
}

/// Why a run ends without its figures.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The endpoint answered wrongly.
    #[error("WRONG ANSWER from {endpoint}: {what}: {wrong}")]
    Wrong {
        /// Who.
        endpoint: String,
        /// To what.
        what: String,
        /// What is wrong.
        wrong: Box<Wrong>,
    },
    /// An answer that nobody can read.
    #[error("UNREADABLE ANSWER from {endpoint}: {what}")]
    Unreadable {
        /// Who.
        endpoint: String,
        /// To what.
        what: String,
        /// What went wrong.
        #[source]
        source: ReadError,
    },
    /// What was written last never came.
    #[error(
        "WRONG ANSWER from {endpoint}: {watchers} watches did not bring the last write within {} s",
        .limit.as_secs()
    )]
    Silent {
        /// Who.
        endpoint: String,
        /// How many watches.
        watchers: usize,
        /// How long they were waited for.
        limit: Duration,
    },
    /// A request without which there is nothing to measure.
    #[error("{what}")]
    Request {
        /// What was being done.
        what: &'static str,
        /// Why it did not work.
        #[source]
        source: RequestError,
    },
    /// Nothing of the generator's own is there.
    #[error(
        "there are no {0} in namespaces that begin with weir-bench-: run `weir bench fill --kind {0}` first"
    )]
    Empty(Kind),
    /// A target.
    #[error(transparent)]
    Target(#[from] TargetError),
    /// A process of a server.
    #[error(transparent)]
    Process(#[from] NoProcess),
    /// What cannot be done with what is there.
    #[error("{0}")]
    Unfit(String),
    /// Told to stop.
    #[error("stopped before the end")]
    Stopped,
}

/// Requests under way at once. More are waited for, and their latency counts from when they were due all the same.
const UNDER_WAY: usize = 4_096;

/// A timer is late by up to a millisecond and a busy scheduler by another: that is not the server's time.
const TICK: Duration = Duration::from_millis(2);

// === impl Endpoint ===

impl Endpoint {
    /// A client of it with connections of its own.
    pub fn client(&self) -> Client {
        Client::new(self.target.clone(), self.manner, self.lifecycle.clone())
    }

    /// A client of whoever takes its writes, with connections of its own.
    pub fn writing_client(&self) -> Client {
        let target = self.writes.as_ref().map_or(&self.target, |writes| &writes.target);
        Client::new(target.clone(), self.manner, self.lifecycle.clone())
    }

    /// What all processes have used by now: its own, then those of [`Writes`].
    pub fn reading(&self) -> Result<Reading, NoProcess> {
        let writes = self.writes.iter().flat_map(|writes| &writes.pids);
        let pids: Vec<_> = self.pids.iter().chain(writes).copied().collect();
        Reading::of(&pids)
    }

    /// The same with at least so many connections.
    pub fn client_with(&self, connections: usize) -> Client {
        let manner = Manner { connections: self.manner.connections.max(connections), ..self.manner };
        Client::new(self.target.clone(), manner, self.lifecycle.clone())
    }

    /// The endpoint as each of these tokens reaches it; without any, as its own user does.
    pub fn targets(&self, tokens: &[String]) -> Result<Vec<Target>, RunError> {
        if tokens.is_empty() {
            return Ok(vec![self.target.clone()]);
        }
        tokens.iter().map(|token| Ok(self.target.as_token(token)?)).collect()
    }

    /// Clients that share no connection, each with room for so many watches. They are connected already: watches that begin
    /// together would each dial, and the server would pay for handshakes that no real client makes.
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

    /// Reads the generator's own objects.
    pub async fn truth(&self, client: &Client, kind: Kind) -> Result<Truth, RunError> {
        let truth = self.truth_or_empty(client, kind).await?;
        if truth.is_empty() { Err(RunError::Empty(kind)) } else { Ok(truth) }
    }

    /// The same where there need not be any.
    pub async fn truth_or_empty(&self, client: &Client, kind: Kind) -> Result<Truth, RunError> {
        let ask = Ask::get(kind.collection(""));
        let body = client.fetch(&ask).await;
        let body = body.map_err(|source| RunError::Request { what: "read what is there", source })?;
        let (rv, objects) =
            ObjectRead::parse_list(&body).map_err(|source| self.unreadable(&ask.path, source))?;
        Ok(Truth::new(kind, rv, objects))
    }

    /// An error that names the endpoint and what was asked.
    pub fn wrong(&self, what: &str, wrong: Wrong) -> RunError {
        RunError::Wrong { endpoint: self.name.clone(), what: what.to_owned(), wrong: Box::new(wrong) }
    }

    /// The same for an answer that cannot be read.
    pub fn unreadable(&self, what: &str, source: ReadError) -> RunError {
        RunError::Unreadable { endpoint: self.name.clone(), what: what.to_owned(), source }
    }

    /// Starts a task for each request when it is due, and gives what each comes to to `take`. The first error ends it.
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
                            // Nobody listens any more after an error.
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

/// From when the latency of a request counts: from when it was due, if the generator comes later than its timer explains.
fn since(due: Instant) -> Instant {
    let now = Instant::now();
    if now.saturating_duration_since(due) <= TICK { now } else { due }
}
