//! Whether a mirror is current enough to serve.

use std::time::Duration;

use crate::history::History;
use crate::resource_version::ResourceVersion;

/// Whether a mirror may serve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Health {
    /// It serves.
    #[default]
    Live,
    /// It is not being updated, but the apiserver has nothing better to offer yet. It serves with a warning.
    Outdated {
        /// The time since it was last known to be current, or last advanced.
        age: Duration,
        /// The position that has this age. A response from a later one needs no warning.
        position: (History, ResourceVersion),
    },
    /// It does not serve: its watches end and its reads pass through.
    Stale,
}
