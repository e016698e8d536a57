//! The whole of weir in front of a simulated apiserver with its shards on nodes of their own: the scenarios of the target
//! `simulated` (but `quiet`, which makes time pass), which have the same results here, and what becomes of clients when nodes are killed, hang, lag or come back.
//!
//! The nodes run in threads of this process, not in processes of their own, so that a test can look at them and a fault hits
//! at a known moment; between them and the proxy everything is as between processes.

#[cfg(test)]
use scenarios::{client, fault_plans, faults, oracle, relay, scale, stream, upgrades, watcher, world};

#[cfg(test)]
mod failed_mirrors;
#[cfg(test)]
mod fleet;
#[cfg(test)]
mod hangs;
#[cfg(test)]
mod liveness;
#[cfg(test)]
mod membership;
#[cfg(test)]
mod restarts;

/// The scenarios, which find the fleet of this target in place of their own.
#[cfg(test)]
#[path = "../simulated"]
mod scenarios {
    pub(crate) mod audits;
    pub(crate) mod authorization;
    pub(crate) mod certificates;
    #[expect(dead_code, reason = "`quiet` is no scenario here: its time is not that of the nodes' threads")]
    pub(crate) mod client;
    pub(crate) mod client_limits;
    pub(crate) mod connection_limits;
    pub(crate) mod encodings;
    pub(crate) mod fault_plans;
    pub(crate) mod faults;
    pub(crate) mod forbidden;
    pub(crate) mod freshness;
    pub(crate) mod lagging;
    pub(crate) mod lists;
    pub(crate) mod loading;
    pub(crate) mod many_clients;
    pub(crate) mod memory_pressure;
    pub(crate) mod metadata;
    pub(crate) mod mirror_lifecycle;
    pub(crate) mod newer_upstream;
    pub(crate) mod options;
    pub(crate) mod oracle;
    pub(crate) mod overload;
    pub(crate) mod passthrough;
    pub(crate) mod rechecks;
    pub(crate) mod relay;
    pub(crate) mod restores;
    pub(crate) mod scale;
    pub(crate) mod self_checks;
    pub(crate) mod shards;
    pub(crate) mod slow_clients;
    pub(crate) mod stream;
    pub(crate) mod ticks;
    pub(crate) mod upgrades;
    pub(crate) mod watcher;
    pub(crate) mod watches;
    pub(crate) mod windows;
    #[expect(dead_code, reason = "`quiet` is no scenario here: its time is not that of the nodes' threads")]
    pub(crate) mod world;
}
