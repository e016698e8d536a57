//! Flow control: the limits that protect weir and the apiserver from clients, and clients from each other.
//!
//! [`Rejection`] lists every reason for which the handler responds with 429.

mod clients;
mod config;
pub(crate) mod cpu;
mod direct;
pub(crate) mod fallback;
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
    /// Says whether the process is at its memory limit.
    pub(crate) memory: MemoryPressure,
    /// Limits the small reads that go upstream instead of waiting for a proof.
    pub(crate) direct: DirectReads,
    /// Limits the reads that pass through because their mirror cannot serve them, or their review gives no decision.
    pub(crate) fallback: FallbackLimiter,
    /// Does the same for credentials that upstream has not accepted, which must not take the permits of the others.
    pub(crate) unaccepted: FallbackLimiter,
    /// Does the same for invalid reads, which must not wait behind the others, but which upstream may yet accept.
    pub(crate) invalid: FallbackLimiter,
}

impl FlowControl {
    pub(crate) fn new(
        clients: ClientLimiter,
        memory: MemoryPressure,
        fallback_watches: usize,
        direct_reads: u32,
    ) -> Self {
        let fallback = FallbackLimiter::new(fallback_watches);
        Self {
            clients,
            memory,
            direct: DirectReads::new(direct_reads.into()),
            unaccepted: fallback.beside(fallback_watches / 2),
            invalid: fallback.beside(fallback_watches / 2),
            fallback,
        }
    }

    /// Whether the process has no memory for a new list or watch.
    pub(crate) fn lacks_memory(&self, request: &ReadRequest) -> bool {
        match request.kind() {
            ReadKind::Get => false,
            ReadKind::List => self.memory.refuses(RequestClass::Lists),
            ReadKind::Watch => self.memory.refuses(RequestClass::Watches),
        }
    }
}
