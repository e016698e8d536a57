//! Tells the memory limiter that a list is loading.

use tokio::sync::Notify;

/// Signaled whenever a list of this process takes more memory, so that an idle limiter need not look for one.
pub(crate) static LIST_GROWTH: Notify = Notify::const_new();
