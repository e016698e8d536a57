//! Reconnect storm scenario, as after a proxy restart: all clients connect at once, each on its own
//! connection, and sync through WatchList. Each client's initial state is verified. Latency runs from the
//! start of the storm until a client is in sync, including retries.

mod audit;

use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::audit::AuditLog;
use super::check::{ExpectedState, WatchCheck, WatchStart};
use super::client::{ApiRequest, ClientOptions, LoadClient, RequestError, ResponseBody};
use super::collection::{ResourceKind, Scope, with_query};
use super::decode::{EventCache, EventKind, LineBuffer};
use super::report::{Figure, Row};
use super::run::{Endpoint, RunError, Tally};
use super::servers::UsageSnapshot;
use super::target::Target;
use super::writer::Writer;

/// Settings for a reconnect storm.
#[derive(Clone, Debug)]
pub struct StormSettings {
    /// The resource to watch.
    pub kind: ResourceKind,
    /// Number of clients.
    pub clients: usize,
    /// Whether each client watches one node's pods instead of the whole collection.
    pub by_node: bool,
    /// Bearer tokens, assigned round-robin. If empty, all use the endpoint's credentials.
    pub tokens: Vec<String>,
    /// Timeout for all clients to sync.
    pub limit: Duration,
    /// Audit log of the apiserver behind the endpoint, used to count upstream requests.
    pub audit_log: Option<PathBuf>,
}

/// One client in a storm.
struct StormClient {
    endpoint: Endpoint,
    client: LoadClient,
    scope: Scope,
    kind: ResourceKind,
    started: Instant,
}

/// A synced client. Its watch stays open until the storm ends.
struct SyncedClient {
    check: WatchCheck,
    path: String,
    at: Instant,
    bytes: u64,
    retries: u64,
    _open: (LoadClient, ResponseBody),
}

/// Retry backoff. It matches client-go after a 429 with `Retry-After: 1`, and roughly after a connection
/// failure.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

impl StormSettings {
    /// Measures one row.
    pub async fn run(&self, endpoint: &Endpoint) -> Result<Row, RunError> {
        let client = endpoint.client();
        let expected = endpoint.expected_state(&client, self.kind).await?;
        let scopes = self.scopes(&expected)?;
        let targets = endpoint.targets(&self.tokens)?;
        let writer = Writer::new(client, expected);
        let audit_error = |error| RunError::Unfit(format!("cannot read the audit log: {error}"));
        let log = OptionFuture::from(self.audit_log.as_deref().map(AuditLog::from_now)).await;
        let log = log.transpose().map_err(audit_error)?;
        let before = endpoint.usage_snapshot()?;
        let started = Instant::now();
        let clients = self.connect_all(endpoint, &targets, &scopes, started).await?;
        let mut row = self.row(endpoint, started, &before, &clients, &writer).await?;
        if let Some(log) = log {
            row.figures.extend(log.figures(self.kind).await.map_err(audit_error)?);
        }
        Ok(row)
    }

    /// Starts all clients, and waits until they are in sync.
    async fn connect_all(
        &self,
        endpoint: &Endpoint,
        targets: &[Target],
        scopes: &[Scope],
        started: Instant,
    ) -> Result<Vec<SyncedClient>, RunError> {
        let (outcomes, mut results) = mpsc::channel(self.clients.max(1));
        for number in 0..self.clients {
            let target = targets[number % targets.len()].clone();
            let options = ClientOptions { connections: 1, ..endpoint.manner };
            let storm_client = StormClient {
                endpoint: endpoint.clone(),
                client: LoadClient::new(target, options, endpoint.lifecycle.clone()),
                scope: scopes[number % scopes.len()].clone(),
                kind: self.kind,
                started,
            };
            let outcomes = outcomes.clone();
            let timeout = self.limit;
            endpoint.lifecycle.spawn("client", async move {
                // The receiver is dropped after an error.
                let _ = outcomes.send(storm_client.sync(timeout).await).await;
            });
        }
        drop(outcomes);
        let mut clients = Vec::new();
        while let Some(synced) = results.recv().await {
            clients.push(synced?);
        }
        if endpoint.lifecycle.is_stopping() {
            return Err(RunError::Stopped);
        }
        Ok(clients)
    }

    async fn row(
        &self,
        endpoint: &Endpoint,
        started: Instant,
        before: &UsageSnapshot,
        clients: &[SyncedClient],
        writer: &Writer,
    ) -> Result<Row, RunError> {
        let mut tally = Tally::new(started);
        let mut retries = 0;
        for synced in clients {
            tally.record_response(synced.at.duration_since(started), synced.at);
            tally.bytes += synced.bytes;
            retries += synced.retries;
        }
        let mut row = endpoint.row(&tally, before)?;
        for SyncedClient { check, path, .. } in clients {
            let verified = writer.verify(|expected| check.finish(expected)).await;
            verified.map_err(|violation| endpoint.violation_error(path, violation))?;
        }
        let part = if self.by_node { "node" } else { "whole" };
        row.what = format!("storm of {} clients, {} {part}", self.clients, self.kind);
        row.unit = "clients";
        row.checked = tally.count();
        row.seconds = row.latency.max / 1e3;
        row.figures.extend([
            Figure { what: "all in sync after s", value: row.seconds },
            Figure { what: "retries", value: retries as f64 },
        ]);
        Ok(row)
    }

    fn scopes(&self, expected: &ExpectedState) -> Result<Vec<Scope>, RunError> {
        if !self.by_node {
            return Ok(vec![Scope::All]);
        }
        let nodes = expected.node_scopes().collect::<Vec<_>>();
        if nodes.is_empty() {
            return Err(RunError::Unfit(format!("no {} are bound to a node", self.kind)));
        }
        Ok(nodes)
    }
}

impl StormClient {
    async fn sync(self, timeout: Duration) -> Result<SyncedClient, RunError> {
        let timed_out = RunError::Unfit(format!("a client did not sync within {} s", timeout.as_secs()));
        let stop = self.endpoint.lifecycle.token().clone();
        let end = self.started + timeout;
        tokio::select! {
            biased;
            () = stop.cancelled() => Err(RunError::Stopped),
            synced = tokio::time::timeout_at(end, self.sync_with_retries()) => synced.unwrap_or(Err(timed_out)),
        }
    }

    async fn sync_with_retries(self) -> Result<SyncedClient, RunError> {
        let path = self.scope.path(self.kind);

        let query =
            "watch=true&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
        let request = ApiRequest::get(with_query(&path, query));
        let mut retries = 0;
        loop {
            match self.read(&request).await? {
                Ok((check, body)) => {
                    let at = Instant::now();
                    let bytes = body.wire_bytes();
                    return Ok(SyncedClient { check, path, at, bytes, retries, _open: (self.client, body) });
                }
                Err(error) if error.is_final() => {
                    return Err(RunError::Request { what: "open a watch", source: error });
                }
                Err(_) => {
                    retries += 1;
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
            }
        }
    }

    /// Opens the watch and reads its initial events. The inner error is a failed request.
    async fn read(
        &self,
        request: &ApiRequest,
    ) -> Result<Result<(WatchCheck, ResponseBody), RequestError>, RunError> {
        let mut body = match self.client.send(request).await {
            Ok(response) => response.body,
            Err(error) => return Ok(Err(error)),
        };
        let mut check = WatchCheck::new(self.scope.clone(), WatchStart::Initial);
        let mut lines = LineBuffer::default();
        let event_cache = EventCache::default();
        loop {
            let chunk = match body.next().await {
                Ok(Some(chunk)) => chunk,
                Ok(None) => return Ok(Err(RequestError::Ended)),
                Err(error) => return Ok(Err(error)),
            };
            lines.push(&chunk);
            for line in lines.by_ref() {
                let event = event_cache
                    .read(&line)
                    .map_err(|source| self.endpoint.decode_error(&request.path, source))?;
                if let EventKind::Error(_) = event.kind {
                    return Ok(Err(RequestError::Ended));
                }
                check
                    .record(&event)
                    .map_err(|violation| self.endpoint.violation_error(&request.path, violation))?;
                if check.is_live() {
                    return Ok(Ok((check, body)));
                }
            }
        }
    }
}
