//! Reconnect storm scenario, as after a proxy restart: all clients connect at once, each on its own
//! connection, and sync through WatchList. Each client's initial state is verified. Latency runs from the
//! start of the storm until a client is in sync, including retries.

mod audit;

use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::OptionFuture;

use self::audit::AuditLog;
use crate::check::ExpectedState;
use crate::client::{ClientOptions, LoadClient};
use crate::collection::{ResourceKind, Scope};
use crate::report::Row;
use crate::run::{Endpoint, RunError};
use crate::watchers::{SyncMode, WatchSpec, WatcherGroup};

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

impl StormSettings {
    /// Measures one row.
    pub async fn run(&self, endpoint: &Endpoint) -> Result<Row, RunError> {
        let writer = endpoint.writer(self.kind).await?;
        let scopes = writer.with_expected(|expected| self.scopes(expected))?;
        let targets = endpoint.targets(&self.tokens)?;
        let audit_error = |error| RunError::Unfit(format!("cannot read the audit log: {error}"));
        let log = OptionFuture::from(self.audit_log.as_deref().map(AuditLog::from_now)).await;
        let log = log.transpose().map_err(audit_error)?;
        let options = ClientOptions { connections: 1, ..endpoint.client_options };
        let watch = |number: usize| {
            let client =
                LoadClient::new(targets[number % targets.len()].clone(), options, endpoint.lifecycle.clone());
            WatchSpec::new(&client, &writer, scopes[number % scopes.len()].clone())
        };
        let watches = (0..self.clients).map(watch).collect();
        let mut group =
            WatcherGroup::open_within(endpoint, watches, SyncMode::WatchList, self.clients, self.limit)
                .await?;
        group.finish().await?;
        let part = if self.by_node { "node" } else { "whole" };
        let what = format!("storm of {} clients, {} {part}", self.clients, self.kind);
        let mut row = Row { what, unit: "clients", ..group.opening.clone() };
        if let Some(log) = log {
            row.figures.extend(log.figures(self.kind).await.map_err(audit_error)?);
        }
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
