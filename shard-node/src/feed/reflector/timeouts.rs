//! The timeouts of a feed's upstream requests.

use std::time::Duration;

/// The timeouts of a feed's upstream requests.
#[derive(Clone, Copy, Debug)]
pub struct ReflectorTimeouts {
    /// The minimum `timeoutSeconds` of a main watch.
    pub watch_at_least: Duration,
    /// The maximum `timeoutSeconds` of a main watch.
    pub watch_at_most: Duration,
    /// The timeout for a response or for one page of a list.
    pub answer: Duration,
    /// The interval between checks for an idle frontier, which is advanced after one to two intervals.
    pub look_every: Duration,
}

impl Default for ReflectorTimeouts {
    fn default() -> Self {
        Self {
            watch_at_least: Duration::from_secs(300),
            watch_at_most: Duration::from_secs(600),
            answer: Duration::from_secs(60),
            look_every: Duration::from_secs(20),
        }
    }
}
