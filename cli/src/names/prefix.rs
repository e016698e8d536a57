//! Resolves the resource names in clients' shard prefixes by the rules of `--mirror`.
//!
//! Any authenticated client can send a name, so all of them share one copy of discovery, which a lookup
//! refreshes when it is old.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tracing::warn;
use weir_core::{GroupResource, Status};
use weir_daemon::Lifecycle;
use weir_proxy::ResourceNames;
use weir_upstream::Upstream;

use super::catalog::Catalog;
use super::{discovery, is_conclusive};

/// The least time between two reads of discovery.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The time from the start of a read for which a name that the old copy has waits for the new one.
const REFRESH_WAIT: Duration = Duration::from_secs(1);

static BUILT_IN: LazyLock<Catalog> = LazyLock::new(Catalog::built_in);

#[derive(Debug)]
pub(crate) struct PrefixNames {
    upstream: Upstream,
    lifecycle: Lifecycle,
    discovered: Arc<watch::Sender<Discovered>>,
}

#[derive(Debug, Default)]
struct Discovered {
    catalog: Option<Catalog>,
    /// Whether the last read succeeded, so that a name which the catalog lacks is unknown.
    is_current: bool,
    read_at: Option<Instant>,
    reading_since: Option<Instant>,
}

impl Discovered {
    fn find(&self, name: &str) -> Vec<GroupResource> {
        self.catalog.as_ref().map_or_default(|catalog| find(catalog, name))
    }
}

impl PrefixNames {
    pub(crate) fn new(upstream: Upstream, lifecycle: Lifecycle) -> Self {
        Self { upstream, lifecycle, discovered: Arc::new(watch::Sender::new(Discovered::default())) }
    }

    /// Whether a name means the same in every cluster.
    pub(crate) fn is_universal(name: &str) -> bool {
        is_conclusive(&BUILT_IN, name)
    }

    async fn look_up(&self, name: &str) -> Result<Vec<GroupResource>, Status> {
        if Self::is_universal(name) {
            return Ok(find(&BUILT_IN, name));
        }
        if let Some(started) = self.refresh() {
            let is_known = !self.discovered.borrow().find(name).is_empty();
            let mut changes = self.discovered.subscribe();
            let read = async {
                drop(changes.wait_for(|discovered| discovered.reading_since != Some(started)).await);
            };
            let read = self.lifecycle.token().run_until_cancelled(read);
            if is_known {
                let _ = timeout_at(started + REFRESH_WAIT, read).await;
            } else {
                read.await;
            }
        }
        let discovered = self.discovered.borrow();
        let found = discovered.find(name);
        if !found.is_empty() {
            return Ok(found);
        }
        // Guessing from the built-in table could give two replicas different resources for one prefix.
        if !discovered.is_current {
            let message = format!(
                "weir cannot read discovery to resolve {name:?} for the shard prefix; if this lasts, see its log"
            );
            return Err(Status::too_many_requests(message, 5));
        }
        Ok(find(&BUILT_IN, name))
    }

    /// Starts a read unless the last one is recent. Returns the start of the running read, if there is one.
    fn refresh(&self) -> Option<Instant> {
        let is_due = self.discovered.send_if_modified(|discovered| {
            let is_recent = discovered.read_at.is_some_and(|at| at.elapsed() < REFRESH_INTERVAL);
            let is_due = !is_recent && discovered.reading_since.is_none();
            if is_due {
                discovered.reading_since = Some(Instant::now());
            }
            is_due
        });
        if is_due {
            // In a task, so that a client which gives up does not take the read with it.
            let read = read(self.upstream.clone(), Arc::clone(&self.discovered));
            self.lifecycle.spawn_until_shutdown("prefix discovery", read);
        }
        self.discovered.borrow().reading_since
    }
}

async fn read(upstream: Upstream, discovered: Arc<watch::Sender<Discovered>>) {
    let result = Box::pin(discovery::catalog(&upstream)).await;
    if let Err(error) = &result {
        warn!(error = error as &dyn std::error::Error, "cannot read discovery for a shard prefix");
    }
    discovered.send_modify(|discovered| {
        discovered.is_current = result.is_ok();
        discovered.catalog = result.ok().or(discovered.catalog.take());
        discovered.read_at = Some(Instant::now());
        discovered.reading_since = None;
    });
}

impl ResourceNames for PrefixNames {
    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<GroupResource>, Status>> {
        Box::pin(self.look_up(name))
    }
}

fn find(catalog: &Catalog, name: &str) -> Vec<GroupResource> {
    catalog.find(name).into_iter().map(|found| found.named.resource).collect()
}

#[cfg(test)]
mod tests;
