//! Resolves the resource names in clients' shard prefixes by the rules of `--mirror`.
//!
//! Any authenticated client can send a name, so all of them share one copy of discovery, which only an unknown
//! name refreshes.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::warn;
use weir_core::{GroupResource, Status};
use weir_proxy::shard_prefix::ResourceNames;
use weir_upstream::Upstream;

use super::catalog::Catalog;
use super::{built_in, discovery, is_conclusive};

/// The least time between two reads of discovery.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

static BUILT_IN: LazyLock<Catalog> = LazyLock::new(built_in::catalog);

#[derive(Debug)]
pub(crate) struct PrefixNames {
    upstream: Upstream,
    /// The resources of `--mirror`, whose full names need no discovery.
    mirrored: BTreeSet<GroupResource>,
    discovered: Mutex<Discovered>,
    /// One permit, held while discovery is read.
    turn: Semaphore,
}

#[derive(Debug, Default)]
struct Discovered {
    catalog: Option<Catalog>,
    /// Whether the last read succeeded, so that a name which the catalog lacks is unknown.
    is_current: bool,
    read_at: Option<Instant>,
}

impl PrefixNames {
    pub(crate) fn new(upstream: Upstream, mirrored: BTreeSet<GroupResource>) -> Self {
        Self { upstream, mirrored, discovered: Mutex::default(), turn: Semaphore::new(1) }
    }

    /// Whether a name means the same in every cluster.
    pub(crate) fn is_universal(name: &str) -> bool {
        is_conclusive(&BUILT_IN, name)
    }

    async fn look_up(&self, name: &str) -> Result<Vec<GroupResource>, Status> {
        let full_name = GroupResource::parse(name);
        if self.mirrored.contains(&full_name) {
            return Ok(vec![full_name]);
        }
        if Self::is_universal(name) {
            return Ok(find(&BUILT_IN, name));
        }
        if let Some(found) = self.find_discovered(name) {
            return Ok(found);
        }
        self.refresh().await;
        if let Some(found) = self.find_discovered(name) {
            return Ok(found);
        }
        // Guessing from the built-in table could give two replicas different resources for one prefix.
        if !self.discovered.lock().is_current {
            let message = format!(
                "weir cannot read discovery to resolve {name:?} in the shard prefix; if this lasts, see its log"
            );
            return Err(Status::too_many_requests(message, 5));
        }
        Ok(find(&BUILT_IN, name))
    }

    fn find_discovered(&self, name: &str) -> Option<Vec<GroupResource>> {
        let found = self.discovered.lock().catalog.as_ref().map(|catalog| find(catalog, name));
        found.filter(|found| !found.is_empty())
    }

    async fn refresh(&self) {
        // The semaphore is never closed.
        let _turn = self.turn.acquire().await;
        {
            let mut discovered = self.discovered.lock();
            if discovered.read_at.is_some_and(|at| at.elapsed() < REFRESH_INTERVAL) {
                return;
            }
            // The attempt counts even if its client leaves.
            discovered.read_at = Some(Instant::now());
            discovered.is_current = false;
        }
        let result = Box::pin(discovery::catalog(&self.upstream)).await;
        let mut discovered = self.discovered.lock();
        discovered.read_at = Some(Instant::now());
        discovered.is_current = result.is_ok();
        match result {
            Ok(catalog) => discovered.catalog = Some(catalog),
            Err(error) => {
                warn!(error = &error as &dyn std::error::Error, "cannot read discovery for a shard prefix");
            }
        }
    }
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
mod tests {
    use tokio::net::TcpSocket;
    use weir_daemon::Lifecycle;
    use weir_upstream::{Origin, UpstreamOptions};

    use super::*;

    #[tokio::test]
    async fn only_a_name_that_depends_on_the_cluster_needs_discovery() {
        // The socket does not listen, so it refuses connections.
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let urls = vec![format!("http://{}", closed.local_addr().unwrap()).parse().unwrap()];
        let lifecycle = Lifecycle::new();
        let options = UpstreamOptions { origin: Origin::Nothing, urls };
        let upstream = Upstream::load(options, &lifecycle).await.unwrap();
        let names = PrefixNames::new(upstream, [GroupResource::parse("tanks.farm.test")].into());
        for (name, expected) in [("deploy", "deployments.apps"), ("tanks.farm.test", "tanks.farm.test")] {
            assert_eq!(names.resolve(name).await.unwrap(), [GroupResource::parse(expected)]);
        }
        assert!(names.discovered.lock().read_at.is_none());
        assert!(PrefixNames::is_universal("deploy") && !PrefixNames::is_universal("tanks.farm.test"));
        for name in ["tanks", "all"] {
            assert_eq!(names.resolve(name).await.unwrap_err().code, 429, "{name}");
        }

        // A recent read decides that a name is unknown. An older one is repeated, which fails here.
        let recent = Instant::now() + Duration::from_secs(3_600);
        *names.discovered.lock() =
            Discovered { catalog: Some(built_in::catalog()), is_current: true, read_at: Some(recent) };
        assert!(names.resolve("tanks").await.unwrap().is_empty());
        names.discovered.lock().read_at = Some(Instant::now() - REFRESH_INTERVAL);
        assert_eq!(names.resolve("tanks").await.unwrap_err().code, 429);
        assert!(!names.resolve("all").await.unwrap().is_empty(), "the last catalog is kept");
    }
}
