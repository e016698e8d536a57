//! Invariants of a proxy, checked after every input to its merges. They cover faults that the checker cannot
//! see in a client's events: interests that end needlessly, and frontiers that regress.
//!
//! An interest may end only when every replica of one of its ranges has refused the range's position. The
//! merges do not expose that position, but it is never below the interest's frontier, and a store's floor
//! only rises.

use std::collections::BTreeMap;

use weir_core::message::ToNode;
use weir_core::{History, ResourceVersion};
use weir_proxy::{InterestId, Output};

use crate::proxy::{Proxy, ProxyContext};

/// The frontiers of a proxy at one moment.
#[derive(Debug)]
pub(crate) struct FrontierSnapshot {
    history: History,
    frontier: ResourceVersion,
    interests: BTreeMap<InterestId, ResourceVersion>,
    failovers: u64,
}

impl Proxy {
    /// Captures the current frontiers.
    pub(crate) fn frontiers(&self) -> FrontierSnapshot {
        let promised = |id: &InterestId| Some((*id, self.merges.frontier_of(*id)?));
        FrontierSnapshot {
            history: self.merges.history(),
            frontier: self.merges.frontier(),
            interests: self.hubs.keys().filter_map(promised).collect(),
            failovers: self.merges.failovers(),
        }
    }

    /// Checks the invariants against the frontiers from before an input.
    pub(crate) fn check_invariants(
        &mut self,
        before: &FrontierSnapshot,
        outputs: &[Output],
        proxy_context: &mut ProxyContext<'_>,
    ) {
        let current = self.frontiers();
        proxy_context.coverage.moved += (current.failovers - before.failovers) as usize;
        self.count_lagging(outputs, proxy_context);
        if current.history != before.history {
            self.check_restore(&current, before, outputs);
            return;
        }
        assert!(
            current.frontier >= before.frontier,
            "the frontier fell from {} to {}",
            before.frontier,
            current.frontier
        );
        for (id, promised) in &current.interests {
            let earlier = before.interests.get(id);
            assert!(
                earlier.is_none_or(|earlier| promised >= earlier),
                "{id:?} fell from {earlier:?} to {promised}"
            );
            // The starting revision came from the client, so it is no promise of the proxy.
            if *promised > self.hubs[id].after {
                self.promised = self.promised.max(*promised);
            }
        }
        for output in outputs {
            if let Output::Ended(id, _) = output {
                self.check_end(*id, before, proxy_context);
            }
        }
    }

    fn check_restore(&mut self, current: &FrontierSnapshot, before: &FrontierSnapshot, outputs: &[Output]) {
        assert!(current.history > before.history, "the history only advances");
        for output in outputs {
            if let Output::Restored(highest) = output {
                let promised = self.promised;
                assert!(
                    *highest >= promised,
                    "{promised} was promised, but only revisions up to {highest} were invalidated"
                );
            }
        }
        self.promised = ResourceVersion::ZERO;
    }

    fn check_end(&self, id: InterestId, before: &FrontierSnapshot, proxy_context: &ProxyContext<'_>) {
        let promised = before.interests.get(&id).copied().unwrap_or(self.hubs[&id].after);
        let interest_slots = self.hubs[&id].interest.slots();
        let is_refused_everywhere = proxy_context.slots.iter().any(|shard| {
            let replicas = self
                .sessions
                .iter()
                .zip(proxy_context.nodes)
                .filter(|(session, node)| session.serves(before.history) && node.slots.covers(shard));
            let replicas: Vec<_> = replicas.collect();
            let is_relevant = !shard.intersection(&interest_slots).is_empty() && !replicas.is_empty();
            let mut refusing = replicas.iter().filter(|(session, node)| session.is_past(promised, node));
            is_relevant
                && refusing.next().is_some()
                && replicas
                    .iter()
                    .all(|(session, node)| session.is_refused || session.is_past(promised, node))
        });
        let replicas =
            || self.sessions.iter().zip(proxy_context.nodes).map(|(session, node)| session.describe(node));
        assert!(
            is_refused_everywhere,
            "{id:?} ended at {promised}, where a replica could have continued: {:#?}",
            replicas().collect::<Vec<_>>()
        );
    }

    fn count_lagging(&self, outputs: &[Output], proxy_context: &mut ProxyContext<'_>) {
        let opened = outputs.iter().filter_map(|output| match output {
            Output::Send(node, ToNode::Open(_)) => Some(*node),
            _ => None,
        });
        let lags = |node| {
            self.sessions
                .iter()
                .any(|session| session.node == node && session.frontier() < self.merges.frontier())
        };
        proxy_context.coverage.moved_to_lagging += opened.filter(|node| lags(*node)).count();
    }
}
