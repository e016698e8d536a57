//! The timeouts of a feed's upstream requests.

use std::time::Duration;

use weir_core::mirror::JsonForm;
use weir_upstream::PauseSchedule;

use crate::feed::idle::PAUSE_CHECKS;

/// A custom resource's watch lasts this many times as long, because each renewal repeats discovery, which
/// takes six more requests. Upstream ends the watch at once if the definition changes.
const CUSTOM_WATCH_FACTOR: u64 = 3;

/// Without a watch cache, a watch lasts this many times as long. It gets no bookmarks, so after a quiet watch etcd has
/// compacted the feed's position, and the renewal costs a list.
const UNCACHED_WATCH_FACTOR: u64 = 6;

/// The timeouts of a feed's upstream requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReflectorTimeouts {
    /// The minimum `timeoutSeconds` of a main watch.
    pub(crate) watch_at_least: Duration,
    /// The maximum `timeoutSeconds` of a main watch.
    pub(crate) watch_at_most: Duration,
    /// The timeout for a response or for one page of a list.
    pub(crate) response: Duration,
    /// The interval at which a feed checks whether it is idle. It scales the whole schedule of an idle feed.
    pub(crate) idle_check: Duration,
}

impl ReflectorTimeouts {
    /// A random `timeoutSeconds` for a main watch.
    pub(super) fn watch_seconds(&self, form: JsonForm, has_watch_cache: bool) -> u32 {
        let seconds = rand::random_range(self.watch_at_least.as_secs()..self.watch_at_most.as_secs());
        let factor = match form {
            _ if !has_watch_cache => UNCACHED_WATCH_FACTOR,
            JsonForm::Custom => CUSTOM_WATCH_FACTOR,
            JsonForm::BuiltIn => 1,
        };
        u32::try_from(seconds.saturating_mul(factor)).unwrap_or(u32::MAX)
    }
}

impl Default for ReflectorTimeouts {
    fn default() -> Self {
        Self {
            watch_at_least: Duration::from_secs(300),
            watch_at_most: Duration::from_secs(600),
            response: Duration::from_secs(60),
            idle_check: PauseSchedule::PAUSE / PAUSE_CHECKS,
        }
    }
}
