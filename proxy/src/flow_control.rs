//! Flow control: the limits that protect weir and the apiserver from clients, and clients from each other.
//!
//! [`Rejection`] lists every reason for which the handler responds with 429.

mod clients;
mod config;
pub(crate) mod cpu;
mod direct;
pub mod fallback;
mod guard;
mod in_flight;
mod metrics;
mod rate;
mod rejection;
#[cfg(test)]
mod tests;
mod usage;
mod users;

use weir_daemon::memory_pressure::{MemoryPressure, RequestClass};

pub use self::clients::ClientLimiter;
pub(crate) use self::clients::identity_of;
pub use self::config::{ClientLimits, InFlightLimits, RateLimit};
pub(crate) use self::direct::DirectReads;
use self::fallback::FallbackLimiter;
pub(crate) use self::guard::{ByteCharge, RequestGuard};
pub(crate) use self::rejection::Rejection;
pub(crate) use self::users::User;
use crate::request::{ReadKind, ReadRequest};

/// The limiters that a read passes, in their order.
#[derive(Debug)]
pub(crate) struct FlowControl {
    /// Rate and concurrency limits per client, applied before authorization.
    pub(crate) clients: ClientLimiter,
    /// Limits the reads that pass through because their access review was inconclusive. Their callers may be
    /// unauthorized, so they must not take the permits of `fallback`.
    pub(crate) unreviewed: FallbackLimiter,
    /// Says whether the process is at its memory limit.
    pub(crate) memory: MemoryPressure,
    /// Limits the small reads that go upstream instead of waiting for a proof.
    pub(crate) direct: DirectReads,
    /// Limits the authorized reads that pass through because their mirror cannot serve them.
    pub(crate) fallback: FallbackLimiter,
}

impl Default for FlowControl {
    fn default() -> Self {
        Self {
            clients: ClientLimiter::default(),
            unreviewed: FallbackLimiter::new(),
            memory: MemoryPressure::default(),
            direct: DirectReads::new(0),
            fallback: FallbackLimiter::with_watches(fallback::DEFAULT_FALLBACK_WATCHES),
        }
    }
}

impl FlowControl {
    /// Rejects a new list or watch at the memory limit.
    pub(crate) fn check_memory(&self, request: &ReadRequest) -> Result<(), Rejection> {
        let is_rejected = match request.kind() {
            ReadKind::Get => false,
            ReadKind::List => self.memory.refuses(RequestClass::Lists),
            ReadKind::Watch => self.memory.refuses(RequestClass::Watches),
        };
        if is_rejected { Err(Rejection::MemoryLimit) } else { Ok(()) }
    }
}
