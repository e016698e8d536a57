//! Keeps one client's CPU use from delaying the others.
//!
//! One task polls a connection and all its streams, so a connection can use at most one core. While several
//! clients are active, each client may use half of the cores at a time. If a client uses more than its rate
//! on average during that time, its connections move to background threads. Nothing is rejected, and the rate
//! is no hard cap, since a cap would leave cores idle. Upstream and peer connections, tunnels and handshakes
//! are charged to no client. A fleet that only receives new events is not limited; `accounting` has that rule.

pub(crate) mod accounting;
pub(crate) mod background;
mod clock;
pub(crate) mod coop;
pub(crate) mod scheduler;
pub(crate) mod spawned;
