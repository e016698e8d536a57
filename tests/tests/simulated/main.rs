//! End-to-end tests of weir against the simulated apiserver, over real connections. They check what clients
//! observe against upstream's log; the crates' own tests locate a failure.
//!
//! Most tests run in real time, so they wait for conditions instead of sleeping. Those whose result depends on
//! weir's own timeouts use [`clock`].
//!
//! Outside [`nodes`], weir runs in one process. With `WEIR_TOPOLOGY=nodes`, those tests run over shard nodes too,
//! which fails the few that skip time.

#[cfg(test)]
mod apiserver_restarts;
#[cfg(test)]
mod audits;
#[cfg(test)]
mod authorization;
#[cfg(test)]
mod causes;
#[cfg(test)]
mod certificates;
#[cfg(test)]
mod client;
#[cfg(test)]
mod client_limits;
#[cfg(test)]
mod clock;
#[cfg(test)]
mod compression;
#[cfg(test)]
mod connection_limits;
#[cfg(test)]
mod definitions;
#[cfg(test)]
mod direct_reads;
#[cfg(test)]
mod early_bookmarks;
#[cfg(test)]
mod encodings;

mod fallback;
#[cfg(test)]
mod fault_plans;
#[cfg(test)]
mod faults;
#[cfg(test)]
mod feed_streams;
#[cfg(test)]
mod fleet;
#[cfg(test)]
mod forbidden;
#[cfg(test)]
mod forwarder_checks;
#[cfg(test)]
mod freshness;
#[cfg(test)]
mod gateways;
#[cfg(test)]
mod gets;
#[cfg(test)]
mod idle_connections;
#[cfg(test)]
mod lagging;
#[cfg(test)]
mod lists;
#[cfg(test)]
mod liveness;
#[cfg(test)]
mod loading;
#[cfg(test)]
mod long_text;
#[cfg(test)]
mod many_clients;
#[cfg(test)]
mod memory;
#[cfg(test)]
mod memory_pressure;
mod metadata;
#[cfg(test)]
mod mirror_lifecycle;
#[cfg(test)]
mod newer_upstream;
#[cfg(test)]
mod nodes;
#[cfg(test)]
mod options;
#[cfg(test)]
mod oracle;
#[cfg(test)]
mod overload;
#[cfg(test)]
mod passthrough;
#[cfg(test)]
mod prefix_names;
#[cfg(test)]
mod readiness;
#[cfg(test)]
mod recheck_interval;
#[cfg(test)]
mod rechecks;
#[cfg(test)]
mod relay;
#[cfg(test)]
mod restored_proofs;
#[cfg(test)]
mod restores;
#[cfg(test)]
mod resumes;
#[cfg(test)]
mod scale;
#[cfg(test)]
mod self_checks;
#[cfg(test)]
mod shard_prefix;
#[cfg(test)]
mod shards;
#[cfg(test)]
mod shared_gets;
#[cfg(test)]
mod silent_watches;
#[cfg(test)]
mod slow_clients;
#[cfg(test)]
mod slow_relists;
#[cfg(test)]
mod stream;
#[cfg(test)]
mod tables;
#[cfg(test)]
mod ticks;
#[cfg(test)]
mod tokens;
#[cfg(test)]
mod upgrades;
#[cfg(test)]
mod watcher;
#[cfg(test)]
mod watches;
#[cfg(test)]
mod websockets;
#[cfg(test)]
mod windows;
#[cfg(test)]
mod world;
