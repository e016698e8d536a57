//! End-to-end tests of weir, on its default settings, against the simulated apiserver. They check what clients
//! observe against upstream's log; the crates' own tests locate a failure.
//!
//! Most run in simulated time, and a few on real sockets and threads: see [`network`].
//!
//! Outside [`nodes`], weir runs in one process. With `WEIR_TOPOLOGY=nodes`, those tests run over shard nodes too.
#![cfg(test)]

mod apiserver_restarts;
mod audits;
mod authorization;
mod causes;
mod certificates;
mod client;
mod client_limits;
mod compression;
mod connection_limits;
mod definitions;
mod direct_reads;
mod early_bookmarks;
mod encodings;
mod events;
mod fallback;
mod fault_plans;
mod faults;
mod feed_streams;
mod fleet;
mod forbidden;
mod forwarder_checks;
mod freshness;
mod gateways;
mod gets;
mod grace;
mod idle_connections;
mod invalid_reads;
mod lagging;
mod lists;
mod liveness;
mod loading;
mod long_text;
mod many_clients;
mod memory;
mod memory_pressure;
mod metadata;
mod mirror_lifecycle;
mod named_authorizers;
mod network;
mod newer_upstream;
mod nodes;
mod old_tokens;
mod options;
mod oracle;
mod overload;
mod passthrough;
mod prefix_names;
mod promises;
mod readiness;
mod recheck_interval;
mod rechecks;
mod relay;
mod restored_proofs;
mod restores;
mod resumes;
mod scale;
mod self_checks;
mod shard_prefix;
mod shards;
mod shared_gets;
mod silent_watches;
mod slow_clients;
mod slow_relists;
mod stream;
mod tables;
mod ticks;
mod tokens;
mod upgrades;
mod watcher;
mod watches;
mod websockets;
mod windows;
mod world;
