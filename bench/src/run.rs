//! Shared by all scenarios: the endpoint under test, request pacing and run errors.

mod read_error;
mod reference;
mod sources;
mod tally;
mod timeline;

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use weir_daemon::Lifecycle;

pub(crate) use self::read_error::ReadError;
pub(crate) use self::sources::Sources;
pub(crate) use self::tally::{Outcome, Tally};
use crate::check::Violation;
use crate::client::{ApiRequest, ClientOptions, LoadClient, RequestError};
use crate::collection::{ResourceKind, Scope, with_query};
use crate::decode::DecodeError;
use crate::report::Row;
use crate::schedule::Schedule;
use crate::servers::{ProcessError, ServerPid, UsageSnapshot};
use crate::target::{Target, TargetError};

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
    pub writes: Option<Arc<WriteTarget>>,
    /// The compared endpoint that judges this one, if the two are one cluster. A comparison sets it.
    pub other_side: Option<Arc<Endpoint>>,
    /// Connection options for its clients.
    pub client_options: ClientOptions,
    /// Owner of the generator's tasks.
    pub lifecycle: Lifecycle,
}

/// The endpoint that receives the writes of a comparison.
#[derive(Clone)]
pub struct WriteTarget {
    /// Its name in reports.
    pub name: String,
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
        wrong: Box<Violation>,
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
        source: DecodeError,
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
    Empty(ResourceKind),
    /// The target is invalid.
    #[error(transparent)]
    Target(#[from] TargetError),
    /// A server process cannot be monitored.
    #[error(transparent)]
    Process(#[from] ProcessError),
    /// The scenario cannot run under the current conditions.
    #[error("{0}")]
    Unfit(String),
    /// The run was cancelled.
    #[error("the run was interrupted")]
    Stopped,
}

impl RunError {
    /// The error for a failure of the first request to an endpoint.
    pub(crate) fn of_first_request(source: RequestError) -> Self {
        let what = match source {
            RequestError::Connection(_) => "connect (a server without HTTP/2 needs --http1)",
            _ => "connect",
        };
        Self::Request { what, source }
    }
}

/// Limits on the requests of a schedule.
#[derive(Clone, Copy)]
pub(crate) struct SendLimits {
    pub(crate) in_flight: usize,
    /// The time after which none is sent.
    pub(crate) until: Option<Instant>,
}

/// Maximum number of requests in flight. Further requests wait, and their latency still counts from their
/// scheduled time.
const MAX_IN_FLIGHT: usize = 4_096;

/// Connections that are opened at a time before a measurement.
const CONCURRENT_HANDSHAKES: usize = 64;

/// Scheduling slack that is not charged to the server: up to 1 ms for the timer and 1 ms for a busy runtime.
const SCHEDULING_SLACK: Duration = Duration::from_millis(2);

impl Endpoint {
    /// Creates a client with its own connections.
    pub fn client(&self) -> LoadClient {
        LoadClient::new(self.target.clone(), self.client_options, self.lifecycle.clone())
    }

    /// Creates a client for the write target, with its own connections.
    pub(crate) fn writing_client(&self) -> LoadClient {
        let target = self.writes.as_ref().map_or(&self.target, |writes| &writes.target);
        LoadClient::new(target.clone(), self.client_options, self.lifecycle.clone())
    }

    /// Current resource usage of the endpoint's processes, followed by those of [`WriteTarget`].
    pub(crate) fn usage_snapshot(&self) -> Result<UsageSnapshot, ProcessError> {
        let writes = self.writes.iter().flat_map(|writes| &writes.pids);
        let pids: Vec<_> = self.pids.iter().chain(writes).copied().collect();
        UsageSnapshot::of(&pids)
    }

    /// Builds a row from `tally` and the processes' resource usage since `before`.
    pub(crate) fn row(&self, tally: &Tally, before: &UsageSnapshot) -> Result<Row, ProcessError> {
        let after = self.usage_snapshot()?;
        let mut servers = after.since(before);
        let others = servers.split_off(self.pids.len());
        Ok(Row {
            servers,
            other_cpu_seconds: others.iter().map(|usage| usage.cpu_seconds).sum(),
            own_cpu_seconds: after.own_since(before),
            ..tally.row(&self.name)
        })
    }

    /// Creates a client with at least `connections` connections.
    pub(crate) fn client_with(&self, connections: usize) -> LoadClient {
        let options = ClientOptions {
            connections: self.client_options.connections.max(connections),
            ..self.client_options
        };
        LoadClient::new(self.target.clone(), options, self.lifecycle.clone())
    }

    /// One target per token, or the endpoint's own target if there are no tokens.
    pub(crate) fn targets(&self, tokens: &[String]) -> Result<Vec<Target>, RunError> {
        if tokens.is_empty() {
            return Ok(vec![self.target.clone()]);
        }
        self.target.meter.subject.lock().clients = Some(format!("{} tokens", tokens.len()));
        tokens.iter().map(|token| Ok(self.target.with_token(token)?)).collect()
    }

    /// Creates `count` clients that share no connections, each with capacity for `watches` watches. They
    /// connect up front, so that their handshakes are not measured.
    pub(crate) async fn separate_clients(
        &self,
        count: usize,
        watches: usize,
        tokens: &[String],
    ) -> Result<Vec<LoadClient>, RunError> {
        let options = ClientOptions {
            connections: self.client_options.wire.connections_for(watches),
            ..self.client_options
        };
        let targets = self.targets(tokens)?;
        let connect = |number: usize| {
            let client =
                LoadClient::new(targets[number % targets.len()].clone(), options, self.lifecycle.clone());
            async move { client.fetch(&ApiRequest::get("/version")).await.map(|_| client) }
        };
        let clients = stream::iter(0..count).map(connect).buffered(CONCURRENT_HANDSHAKES).try_collect().await;
        clients.map_err(|source| RunError::Request { what: "connect", source })
    }

    /// Names the step that begins now, for the progress lines.
    pub(crate) fn announce(&self, step: &str) {
        if let Some(progress) = &self.target.meter.options.progress {
            progress.send_replace(format!("{}: {step}", self.name));
        }
    }

    /// Fails if the scope is a shard, and the server does not confirm its selector. It may then ignore it.
    pub(crate) async fn require_support(&self, kind: ResourceKind, scope: &Scope) -> Result<(), RunError> {
        let Scope::Shard(_) = scope else { return Ok(()) };
        let request = ApiRequest::get(with_query(&scope.path(kind), "limit=1"));
        let body = self.client().fetch(&request).await;
        let body = body.map_err(|source| RunError::Request { what: "list a shard", source })?;
        let list: serde_json::Value =
            serde_json::from_slice(&body).map_err(|error| self.decode_error(&request.path, error.into()))?;
        if list["metadata"]["shardInfo"].is_null() {
            return Err(RunError::Unfit(format!(
                "{} ignores shardSelector: use weir, or an apiserver with the feature gate ShardedListAndWatch",
                self.name
            )));
        }
        Ok(())
    }

    /// Runs `work`, unless the run is interrupted. Errors that the interruption causes are not reported.
    pub(crate) async fn until_stopped<T>(
        &self,
        work: impl Future<Output = Result<T, RunError>>,
    ) -> Result<T, RunError> {
        let result = self.lifecycle.token().run_until_cancelled(work).await;
        match result {
            Some(result) if !self.lifecycle.is_stopping() => result,
            _ => Err(RunError::Stopped),
        }
    }

    /// The error for an incorrect response to a request for `path`.
    pub(crate) fn violation_error(&self, path: &str, violation: Violation) -> RunError {
        let endpoint = match &violation {
            Violation::Overlooked { reference, .. } => reference.clone(),
            _ => self.name.clone(),
        };
        RunError::Wrong { endpoint, what: path.to_owned(), wrong: Box::new(violation) }
    }

    /// The error for an undecodable response to a request for `path`.
    pub(crate) fn decode_error(&self, path: &str, source: DecodeError) -> RunError {
        RunError::Unreadable { endpoint: self.name.clone(), what: path.to_owned(), source }
    }

    /// Spawns each request at its scheduled time and passes its outcome to `record`. Stops at the first
    /// error.
    pub(crate) async fn run_schedule<T, F>(
        &self,
        schedule: Schedule,
        request: impl FnMut(u64, Instant) -> F,
        record: impl FnMut(T),
    ) -> Result<(), RunError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, RunError>> + Send + 'static,
    {
        self.run_within(schedule, SendLimits { in_flight: MAX_IN_FLIGHT, until: None }, request, record).await
    }

    /// Like [`Self::run_schedule`], with other limits.
    pub(crate) async fn run_within<T, F>(
        &self,
        schedule: Schedule,
        limits: SendLimits,
        mut request: impl FnMut(u64, Instant) -> F,
        mut record: impl FnMut(T),
    ) -> Result<(), RunError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, RunError>> + Send + 'static,
    {
        let (outcomes, mut results) = mpsc::channel(MAX_IN_FLIGHT);
        let in_flight = Arc::new(Semaphore::new(limits.in_flight));
        let mut number = 0;
        let mut outcomes = Some(outcomes);
        loop {
            if number >= schedule.len() || limits.until.is_some_and(|until| until <= Instant::now()) {
                outcomes = None;
            }
            let due = schedule.due(number);
            let next_permit = async {
                tokio::time::sleep_until(due).await;
                in_flight.clone().acquire_owned().await
            };
            tokio::select! {
                biased;
                () = self.lifecycle.token().cancelled() => return Err(RunError::Stopped),
                outcome = results.recv() => match outcome {
                    Some(outcome) => record(outcome?),
                    None => return Ok(()),
                },
                permit = next_permit, if outcomes.is_some() => {
                    let pending = request(number, latency_start(due));
                    let sender = outcomes.clone();
                    self.lifecycle.spawn_until_shutdown("request", async move {
                        let outcome = pending.await;
                        drop(permit);
                        if let Some(outcomes) = sender {
                            // The receiver is dropped after an error.
                            let _ = outcomes.send(outcome).await;
                        }
                    });
                    number += 1;
                }
            }
        }
    }
}

/// Treats an interruption as the end of the load, so that the row keeps what was measured.
pub(crate) fn keep_if_stopped(load: Result<(), RunError>) -> Result<(), RunError> {
    if matches!(load, Err(RunError::Stopped)) { Ok(()) } else { load }
}

/// Start time for a request's latency: now, or its scheduled time if the generator is more than
/// `SCHEDULING_SLACK` late.
fn latency_start(due: Instant) -> Instant {
    let now = Instant::now();
    if now.saturating_duration_since(due) <= SCHEDULING_SLACK { now } else { due }
}
