//! End-to-end tests with the shards on separate nodes. Runs the scenarios of the `simulated` target, except
//! those that skip time, plus tests in which nodes crash, hang, lag or restart.
//!
//! The nodes are threads of this process, so that a test can inspect them and time its faults exactly. They
//! communicate with the proxy only over sockets.

#[cfg(test)]
use scenarios::{client, clock, fault_plans, faults, oracle, relay, scale, stream, upgrades, watcher, world};

#[cfg(test)]
mod entries;
#[cfg(test)]
mod failed_mirrors;
#[cfg(test)]
mod fleet;
#[cfg(test)]
mod hangs;
#[cfg(test)]
mod liveness;
#[cfg(test)]
mod local_replicas;
#[cfg(test)]
mod membership;
#[cfg(test)]
mod restarts;
#[cfg(test)]
mod split_histories;

/// The shared scenarios, which use this target's `crate::fleet`.
#[cfg(test)]
#[path = "../simulated"]
mod scenarios {
    pub(crate) mod audits;
    pub(crate) mod authorization;
    pub(crate) mod certificates;
    #[expect(dead_code, reason = "`idle_connections` is not run here: paused time does not reach the nodes")]
    pub(crate) mod client;
    pub(crate) mod client_limits;
    pub(crate) mod clock;
    pub(crate) mod compression;
    pub(crate) mod connection_limits;
    pub(crate) mod definitions;
    pub(crate) mod direct_reads;
    pub(crate) mod encodings;
    pub(crate) mod fault_plans;
    pub(crate) mod faults;
    pub(crate) mod forbidden;
    pub(crate) mod freshness;
    pub(crate) mod gets;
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
    pub(crate) mod shard_prefix;
    pub(crate) mod shards;
    pub(crate) mod slow_clients;
    pub(crate) mod stream;
    pub(crate) mod tables;
    pub(crate) mod ticks;
    pub(crate) mod upgrades;
    pub(crate) mod watcher;
    pub(crate) mod watches;
    pub(crate) mod windows;
    #[expect(dead_code, reason = "`idle_connections` is not run here: paused time does not reach the nodes")]
    pub(crate) mod world;
}
