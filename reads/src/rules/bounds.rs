//! The bounds on direct reads and on waits that the proxy applies, and that the forecast has to know.

use std::time::Duration;

use super::threshold::Threshold;

/// The most objects of a small read, which goes upstream instead of waiting for a proof.
pub const MAX_DIRECT_OBJECTS: usize = 200;

/// The default of `--direct-reads`.
pub const DEFAULT_DIRECT_READS: u32 = 100;

/// The advances of its frontier that make a mirror busy. Catch-up watches advance the frontier at most two or three
/// times a second, so probes alone do not make a mirror busy.
pub const BUSY_ADVANCES: Threshold = Threshold { count: 5, period: Duration::from_secs(1) };

/// The time between two wake-ups of a hub, for each of its watches: a few times the CPU time of a delivery.
pub const PAUSE_PER_WATCH: Duration = Duration::from_micros(225);

/// The default of `--max-event-delay`, which limits the time between two wake-ups of a hub.
pub const MAX_EVENT_DELAY: Duration = Duration::from_millis(100);
