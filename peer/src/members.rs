//! Shard node discovery, from a static list or by polling DNS.
//!
//! An address does not imply that the node is up or which shard it holds; the node reports that itself.
//! Addresses are compared and ordered as strings, so all processes must spell an address the same way.
//!
//! Processes may safely see different sets of nodes, so there is no Raft and no lease that decides which node
//! owns a shard. The apiserver already orders all changes, a proxy uses a node only for the slots that the
//! node announces, and a node rejects a request for slots that it does not hold.

mod address;
mod dns;
mod fixed;

use std::sync::Arc;

use tokio::sync::watch;
use weir_daemon::Lifecycle;

pub use address::{AddressError, NodeAddress};
pub use dns::{Resolve, SystemResolver};
pub use fixed::{MembersError, StaticNode, StaticNodeError};

/// The current set of shard node addresses. Clones share it.
#[derive(Clone, Debug)]
pub struct Members {
    shards: usize,
    addresses: watch::Receiver<Arc<[NodeAddress]>>,
    /// Keeps the channel of a static list open, so that waiting for a change does not fail.
    _fixed: Option<Arc<watch::Sender<Arc<[NodeAddress]>>>>,
}

impl Members {
    /// Creates a static member list. Reports all validation errors together.
    pub fn fixed(nodes: Vec<StaticNode>) -> Result<Self, MembersError> {
        let shards = fixed::validate(&nodes)?;
        let mut addresses: Vec<_> = nodes.into_iter().map(|node| node.address).collect();
        addresses.sort_unstable();
        let (sender, addresses) = watch::channel(addresses.into());
        Ok(Self { shards, addresses, _fixed: Some(Arc::new(sender)) })
    }

    /// Resolves `name` immediately and then every 5 s. The list is empty until the first successful lookup,
    /// and a failed lookup leaves it unchanged. The task exits at shutdown or when all receivers are dropped.
    pub fn dns<R: Resolve>(name: NodeAddress, shards: usize, resolver: R, lifecycle: &Lifecycle) -> Self {
        let (sender, addresses) = watch::channel(Arc::default());
        lifecycle.spawn_until_shutdown(format!("addresses of {name}"), dns::poll(name, resolver, sender));
        Self { shards, addresses, _fixed: None }
    }

    /// The number of shards.
    pub fn shards(&self) -> usize {
        self.shards
    }

    /// Watches the addresses, which are sorted and deduplicated. Receivers are notified only of changes.
    pub fn addresses(&self) -> watch::Receiver<Arc<[NodeAddress]>> {
        self.addresses.clone()
    }
}

#[cfg(test)]
mod tests;
