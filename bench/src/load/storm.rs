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
use super::check::{Truth, WatchBegin, WatchCheck};
use super::client::{Ask, Body, Client, Manner, RequestError};
use super::collection::{Kind, Scope};
use super::decode::{EventKind, Lines, Memo};
use super::report::{Figure, Row};
use super::run::{Endpoint, RunError, Tally};
use super::servers::Reading;
use super::target::Target;
use super::writer::Writer;

/// Settings for a reconnect storm.
#[derive(Clone, Debug)]
pub struct StormSettings {
    /// The resource to watch.
    pub kind: Kind,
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
struct Refugee {
    endpoint: Endpoint,
    client: Client,
    scope: Scope,
    kind: Kind,
    began: Instant,
}

/// A synced client. Its watch stays open until the storm ends.
struct Synced {
    check: WatchCheck,
    path: String,
    at: Instant,
    bytes: u64,
    retries: u64,
    _open: (Client, Body),
}

/// Retry backoff. It matches client-go after a 429 with `Retry-After: 1`, and roughly after a connection
/// failure.
const PAUSE: Duration = Duration::from_secs(1);

// === impl StormSettings ===

impl StormSettings {
    /// Measures one row.
    pub async fn run(&self, endpoint: &Endpoint) -> Result<Row, RunError> {
        let client = endpoint.client();
        let truth = endpoint.truth(&client, self.kind).await?;
        let scopes = self.scopes(&truth)?;
        let targets = endpoint.targets(&self.tokens)?;
        let writer = Writer::new(client, truth);
        let unreadable = |error| RunError::Unfit(format!("cannot read the audit log: {error}"));
        let log = OptionFuture::from(self.audit_log.as_deref().map(AuditLog::from_now)).await;
        let log = log.transpose().map_err(unreadable)?;
        let (before, began) = (endpoint.reading()?, Instant::now());
        let all = self.rush(endpoint, (&targets, &scopes), began).await?;
        let mut row = self.row(endpoint, (began, &before), (&all, &writer)).await?;
        if let Some(log) = log {
            row.figures.extend(log.figures(self.kind).await.map_err(unreadable)?);
        }
        Ok(row)
    }

    /// Starts all clients, and waits until they are in sync.
    async fn rush(
        &self,
        endpoint: &Endpoint,
        (targets, scopes): (&[Target], &[Scope]),
        began: Instant,
    ) -> Result<Vec<Synced>, RunError> {
        let (outcomes, mut come) = mpsc::channel(self.clients.max(1));
        for number in 0..self.clients {
            let target = targets[number % targets.len()].clone();
            let manner = Manner { connections: 1, ..endpoint.manner };
            let refugee = Refugee {
                endpoint: endpoint.clone(),
                client: Client::new(target, manner, endpoint.lifecycle.clone()),
                scope: scopes[number % scopes.len()].clone(),
                kind: self.kind,
                began,
            };
            let (outcomes, limit) = (outcomes.clone(), self.limit);
            endpoint.lifecycle.spawn("client", async move {
                // The receiver is dropped after an error.
                let _ = outcomes.send(refugee.sync(limit).await).await;
            });
        }
        drop(outcomes);
        let mut all = Vec::new();
        while let Some(synced) = come.recv().await {
            all.push(synced?);
        }
        if endpoint.lifecycle.is_stopping() {
            return Err(RunError::Stopped);
        }
        Ok(all)
    }

    async fn row(
        &self,
        endpoint: &Endpoint,
        (began, before): (Instant, &Reading),
        (all, writer): (&[Synced], &Writer),
    ) -> Result<Row, RunError> {
        let (mut tally, mut retries) = (Tally::new(began), 0);
        for synced in all {
            tally.answered(synced.at.duration_since(began), synced.at);
            tally.bytes += synced.bytes;
            retries += synced.retries;
        }
        let mut row = endpoint.row(&tally, before)?;
        for Synced { check, path, .. } in all {
            let judged = writer.judge(|truth| check.finish(truth)).await;
            judged.map_err(|wrong| endpoint.wrong(path, wrong))?;
        }
        let part = if self.by_node { "node" } else { "whole" };
        row.what = format!("storm of {} clients, {} {part}", self.clients, self.kind);
        (row.unit, row.checked, row.seconds) = ("clients", tally.count(), row.latency.max / 1e3);
        row.figures.extend([
            Figure { what: "all in sync after s", value: row.seconds },
            Figure { what: "retries", value: retries as f64 },
        ]);
        Ok(row)
    }

    fn scopes(&self, truth: &Truth) -> Result<Vec<Scope>, RunError> {
        if !self.by_node {
            return Ok(vec![Scope::All]);
        }
        let nodes = truth.distinct(|_, node, _| node.to_owned());
        if nodes.is_empty() {
            return Err(RunError::Unfit(format!("no {} are bound to a node", self.kind)));
        }
        Ok(nodes.into_iter().map(Scope::Node).collect())
    }
}

// === impl Refugee ===

impl Refugee {
    async fn sync(self, limit: Duration) -> Result<Synced, RunError> {
        let late = RunError::Unfit(format!("a client did not sync within {} s", limit.as_secs()));
        let stop = self.endpoint.lifecycle.token().clone();
        let end = self.began + limit;
        tokio::select! {
            biased;
            () = stop.cancelled() => Err(RunError::Stopped),
            synced = tokio::time::timeout_at(end, self.sync_at_last()) => synced.unwrap_or(Err(late)),
        }
    }

    async fn sync_at_last(self) -> Result<Synced, RunError> {
        let path = self.scope.path(self.kind);
        let and = if path.ends_with('?') { "" } else { "&" };
        let query =
            "watch=true&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
        let ask = Ask::get(format!("{path}{and}{query}"));
        let mut retries = 0;
        loop {
            match self.read(&ask).await? {
                Ok((check, body)) => {
                    let (at, bytes) = (Instant::now(), body.wire_bytes());
                    return Ok(Synced { check, path, at, bytes, retries, _open: (self.client, body) });
                }
                Err(error) if error.is_final() => {
                    return Err(RunError::Request { what: "open a watch", source: error });
                }
                Err(_) => {
                    retries += 1;
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    /// Opens the watch and reads its initial events. The inner error is a failed request.
    async fn read(&self, ask: &Ask) -> Result<Result<(WatchCheck, Body), RequestError>, RunError> {
        let mut body = match self.client.send(ask).await {
            Ok(answer) => answer.body,
            Err(error) => return Ok(Err(error)),
        };
        let mut check = WatchCheck::new(self.scope.clone(), WatchBegin::Initial);
        let (mut lines, memo) = (Lines::default(), Memo::default());
        loop {
            let piece = match body.next().await {
                Ok(Some(piece)) => piece,
                Ok(None) => return Ok(Err(RequestError::Ended)),
                Err(error) => return Ok(Err(error)),
            };
            lines.push(&piece);
            for line in lines.by_ref() {
                let event = memo.read(&line).map_err(|source| self.endpoint.unreadable(&ask.path, source))?;
                if let EventKind::Error(_) = event.kind {
                    return Ok(Err(RequestError::Ended));
                }
                check.take(&event).map_err(|wrong| self.endpoint.wrong(&ask.path, wrong))?;
                if check.is_live() {
                    return Ok(Ok((check, body)));
                }
            }
        }
    }
}
