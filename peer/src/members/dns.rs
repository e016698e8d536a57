//! Polls DNS for the addresses of shard nodes.
//!
//! A failed lookup keeps the previous addresses. Cluster DNS reports a name as missing while it restarts and
//! when no pod is ready, and neither is a reason to disconnect from nodes that still respond.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{info, warn};
use weir_daemon::Retried;

use super::NodeAddress;

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The timeout of one lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of addresses: 256 shards with four replicas each. A larger response cannot be weir's
/// and counts as a failure.
const MAX_NODES: usize = 1_024;

/// A DNS resolver.
pub trait Resolve: Send + Sync + 'static {
    /// Resolves `name` to socket addresses, in any order.
    fn resolve(&self, name: &NodeAddress) -> impl Future<Output = io::Result<Vec<SocketAddr>>> + Send;
}

/// The system resolver. A lookup that times out continues on its blocking thread until the system's own
/// timeout.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemResolver;

#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error("DNS lookup failed")]
    Resolve(#[source] io::Error),
    #[error("DNS lookup timed out after {} s", LOOKUP_TIMEOUT.as_secs())]
    Timeout,
    #[error("the name has no addresses")]
    Empty,
    #[error("the name has {0} addresses, more than {MAX_NODES}")]
    TooMany(usize),
}

/// The outcome of the last lookup, kept so that consecutive failures are logged once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LookupState {
    Succeeding,
    Failing,
}

impl Resolve for SystemResolver {
    async fn resolve(&self, name: &NodeAddress) -> io::Result<Vec<SocketAddr>> {
        Ok(tokio::net::lookup_host(name.as_str()).await?.collect())
    }
}

impl LookupState {
    /// Records an outcome and returns whether it differs from the previous one.
    fn update(&mut self, latest: Self) -> bool {
        std::mem::replace(self, latest) != latest
    }
}

/// Polls DNS until all receivers are dropped.
pub(super) async fn poll<R: Resolve>(
    name: NodeAddress,
    resolver: R,
    addresses: watch::Sender<Arc<[NodeAddress]>>,
) {
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut state = LookupState::Succeeding;
    loop {
        // Both branches are cancel safe.
        tokio::select! {
            biased;
            () = addresses.closed() => return,
            _ = ticks.tick() => {}
        }
        let found = tokio::select! {
            biased;
            () = addresses.closed() => return,
            found = lookup(&name, &resolver) => found,
        };
        match found {
            Ok(found) => {
                Retried::Dns.succeeded(&name);
                if state.update(LookupState::Succeeding) {
                    info!(%name, "DNS lookup of the shard nodes succeeded again");
                }
                publish(&name, &addresses, found);
            }
            Err(error) => {
                Retried::Dns.failed(&name, &error);
                if state.update(LookupState::Failing) {
                    let kept = addresses.borrow().len();
                    let error: &dyn std::error::Error = &error;
                    warn!(%name, error, kept, "DNS lookup of the shard nodes failed; keeping the previous addresses");
                }
            }
        }
    }
}

async fn lookup(name: &NodeAddress, resolver: &impl Resolve) -> Result<Vec<NodeAddress>, LookupError> {
    let resolved = timeout(LOOKUP_TIMEOUT, resolver.resolve(name)).await.map_err(|_| LookupError::Timeout)?;
    let mut resolved = resolved.map_err(LookupError::Resolve)?;
    // Prefer IPv4, because a dual-stack node would otherwise count twice.
    if resolved.iter().any(is_ipv4) {
        resolved.retain(is_ipv4);
    }
    let mut addresses: Vec<NodeAddress> = resolved.into_iter().map(NodeAddress::from).collect();
    addresses.sort_unstable();
    addresses.dedup();
    match addresses.len() {
        0 => Err(LookupError::Empty),
        1..=MAX_NODES => Ok(addresses),
        count => Err(LookupError::TooMany(count)),
    }
}

fn publish(name: &NodeAddress, addresses: &watch::Sender<Arc<[NodeAddress]>>, found: Vec<NodeAddress>) {
    addresses.send_if_modified(|current| {
        let changed = **current != *found;
        if changed {
            info!(%name, before = current.len(), now = found.len(), "shard node addresses changed");
            *current = found.into();
        }
        changed
    });
}

fn is_ipv4(address: &SocketAddr) -> bool {
    address.ip().to_canonical().is_ipv4()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_of_outcome_are_reported() {
        use LookupState::{Failing, Succeeding};
        let mut state = Succeeding;
        let lookups = [Succeeding, Failing, Failing, Failing, Succeeding, Succeeding, Failing];
        let changes = lookups.map(|lookup| state.update(lookup));
        assert_eq!(changes, [false, true, false, false, true, false, true]);
    }
}
