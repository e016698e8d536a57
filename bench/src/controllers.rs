//! Controller scenario: each controller has its own connection and an informer for each of several resources.
//! List and WatchList differ only in the initial sync, so that phase gets its own row.

use std::fmt;

use crate::collection::{ResourceKind, Scope};
use crate::report::Row;
use crate::run::{Endpoint, RunError};
use crate::schedule::Plan;
use crate::watchers::{SyncMode, WatchSpec, WatcherGroup, WriteFlow, WriteMix};
use crate::writer::Writer;

/// Settings for a set of identical controllers.
#[derive(Clone, Debug)]
pub struct ControllerSettings {
    /// Number of controllers.
    pub count: usize,
    /// The resources that each has informers for, without duplicates.
    pub kinds: Vec<ResourceKind>,
    /// How informers do their initial sync.
    pub begin: SyncMode,
    /// Bearer tokens, assigned round-robin. If empty, all use the endpoint's credentials.
    pub tokens: Vec<String>,
}

impl ControllerSettings {
    /// Measures two rows: the initial sync of all informers, and the delivery of writes spread evenly over
    /// the resources.
    pub async fn run(&self, endpoint: &Endpoint, plan: Plan) -> Result<Vec<Row>, RunError> {
        let writers = self.writers(endpoint).await?;
        let mix = WriteMix::new(writers.iter().map(WriteFlow::all_objects))?;
        let watchers = self.open(endpoint, &writers).await?;
        watchers.rows(&self.to_string(), mix, plan).await
    }

    /// A writer for each kind.
    pub(crate) async fn writers(&self, endpoint: &Endpoint) -> Result<Vec<Writer>, RunError> {
        let mut writers = Vec::new();
        for kind in &self.kinds {
            writers.push(endpoint.writer(*kind).await?);
        }
        Ok(writers)
    }

    /// Starts all informers and waits until they are in sync.
    pub(crate) async fn open(
        &self,
        endpoint: &Endpoint,
        writers: &[Writer],
    ) -> Result<WatcherGroup, RunError> {
        let mut watches = Vec::new();
        for client in endpoint.separate_clients(self.count, writers.len(), &self.tokens).await? {
            watches.extend(writers.iter().map(|writer| WatchSpec::new(&client, writer, Scope::All)));
        }
        WatcherGroup::open(endpoint, watches, self.begin).await
    }
}

impl fmt::Display for ControllerSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds: Vec<_> = self.kinds.iter().map(|kind| kind.plural()).collect();
        write!(f, "{} controllers of {} {}", self.count, kinds.join("+"), self.begin)
    }
}
