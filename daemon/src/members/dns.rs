//! Polls DNS for the addresses of shard nodes.
//!
//! A failed lookup keeps the previous addresses. Cluster DNS reports a name as missing while it restarts and
//! when no pod is ready, and neither is a reason to disconnect from nodes that still respond.

use std::{future::Future, io, net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, timeout},
};
use tracing::{info, warn};

use super::NodeAddress;

/// The polling interval.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// The timeout of one lookup.
const LOOK_LIMIT: Duration = Duration::from_secs(5);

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
enum LookError {
    #[error("look up the name")]
    Resolve(#[source] io::Error),
    #[error("no answer within {} s", LOOK_LIMIT.as_secs())]
    Late,
    #[error("the answer has no address")]
    Empty,
    #[error("the answer has {0} addresses, more than {MAX_NODES}")]
    TooMany(usize),
}

/// The outcome of the last lookup, kept so that consecutive failures are logged once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outlook {
    Answered,
    Failing,
}

// === impl SystemResolver ===

impl Resolve for SystemResolver {
    async fn resolve(&self, name: &NodeAddress) -> io::Result<Vec<SocketAddr>> {
        Ok(tokio::net::lookup_host(name.as_str()).await?.collect())
    }
}

// === impl Outlook ===

impl Outlook {
    /// Records an outcome and returns whether it differs from the previous one.
    fn turns(&mut self, now: Self) -> bool {
        std::mem::replace(self, now) != now
    }
}

/// Polls DNS until all receivers are dropped.
pub(super) async fn follow<R: Resolve>(
    name: NodeAddress,
    resolver: R,
    addresses: watch::Sender<Arc<[NodeAddress]>>,
) {
    let mut ticks = interval(LOOK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut outlook = Outlook::Answered;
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
            found = look(&name, &resolver) => found,
        };
        match found {
            Ok(found) => {
                if outlook.turns(Outlook::Answered) {
                    info!(%name, "name of the nodes is answered again");
                }
                publish(&name, &addresses, found);
            }
            Err(error) => {
                if outlook.turns(Outlook::Failing) {
                    let kept = addresses.borrow().len();
                    let error: &dyn std::error::Error = &error;
                    warn!(%name, error, kept, "no answer for the name of the nodes, keeping the last one");
                }
            }
        }
    }
}

async fn look(name: &NodeAddress, resolver: &impl Resolve) -> Result<Vec<NodeAddress>, LookError> {
    let answer = timeout(LOOK_LIMIT, resolver.resolve(name)).await.map_err(|_| LookError::Late)?;
    let mut answer = answer.map_err(LookError::Resolve)?;
    // Prefer IPv4, because a dual-stack node would otherwise count twice.
    if answer.iter().any(is_ipv4) {
        answer.retain(is_ipv4);
    }
    let mut addresses: Vec<NodeAddress> = answer.into_iter().map(NodeAddress::from).collect();
    addresses.sort_unstable();
    addresses.dedup();
    match addresses.len() {
        0 => Err(LookError::Empty),
        1..=MAX_NODES => Ok(addresses),
        count => Err(LookError::TooMany(count)),
    }
}

fn publish(name: &NodeAddress, addresses: &watch::Sender<Arc<[NodeAddress]>>, found: Vec<NodeAddress>) {
    addresses.send_if_modified(|current| {
        let changed = **current != *found;
        if changed {
            info!(%name, before = current.len(), now = found.len(), "nodes have changed");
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
        use Outlook::{Answered, Failing};
        let mut outlook = Answered;
        let looks = [Answered, Failing, Failing, Failing, Answered, Answered, Failing];
        let news = looks.map(|look| outlook.turns(look));
        assert_eq!(news, [false, true, false, false, true, false, true]);
    }
}
