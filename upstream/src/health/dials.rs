//! The dials to an instance that have failed in a row.
//!
//! A single refusal proves little, since a load balancer may cut one connection and accept the next. An instance *keeps
//! refusing* once it has refused a dial that began after an earlier dial had failed.

use std::time::Duration;

use tokio::time::Instant;

/// After a failed dial, an instance is tried last for this long, doubling with each further failure.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// One dial that has failed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FailedDial {
    pub(crate) started: Instant,
    /// See [`ConnectError::is_refusal`](crate::ConnectError::is_refusal).
    pub(crate) is_refusal: bool,
}

/// The failures since the last dial that succeeded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DialFailures {
    pub(crate) count: u32,
    first: Instant,
    pub(crate) last: Instant,
    /// While the instance keeps refusing: the start of the newest dial that it has refused.
    pub(super) last_refused: Option<Instant>,
}

impl DialFailures {
    pub(super) fn after(earlier: Option<Self>, dial: FailedDial, now: Instant) -> Self {
        let Some(earlier) = earlier else {
            return Self { count: 1, first: now, last: now, last_refused: None };
        };
        let repeated = Some(dial.started).filter(|started| *started >= earlier.first);
        Self {
            count: earlier.count.saturating_add(1),
            first: earlier.first,
            last: now,
            last_refused: earlier.last_refused.max(repeated).filter(|_| dial.is_refusal),
        }
    }

    pub(crate) fn is_backing_off(self, now: Instant) -> bool {
        let backoff = MIN_BACKOFF.saturating_mul(2_u32.saturating_pow(self.count - 1));
        now - self.last < backoff.min(MAX_BACKOFF)
    }
}
