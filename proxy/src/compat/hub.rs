//! The method names of release 0.1 in `hub`.

use crate::hub::activity::{Activity, ActivityTracker};
use crate::hub::fanout::Fanout;
use crate::hub::fanout::lease::Lease;
use crate::hub::follow::HubFollower;
use crate::hub::{Hub, Run};
use crate::merge::ShardIndex;

impl Hub {
    #[doc(hidden)]
    pub fn keep(&mut self, run: Run) {
        self.cache_run(run);
    }
}

impl Activity {
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.label()
    }
}

impl ActivityTracker {
    #[doc(hidden)]
    pub fn note(&self) {
        self.record();
    }

    #[doc(hidden)]
    pub fn pace(&self) -> Activity {
        self.activity()
    }
}

impl Fanout {
    #[doc(hidden)]
    pub fn moves(&self) -> u64 {
        self.failovers()
    }

    #[doc(hidden)]
    pub fn holes(&self) -> Vec<ShardIndex> {
        self.unavailable_shards()
    }

    #[doc(hidden)]
    pub fn pace(&self) -> Activity {
        self.activity()
    }

    #[doc(hidden)]
    pub fn is_over(&self) -> bool {
        self.has_ended()
    }
}

impl HubFollower {
    #[doc(hidden)]
    pub fn is_late(&self) -> bool {
        self.is_lagging()
    }
}

impl Lease {
    #[doc(hidden)]
    #[must_use]
    pub fn again(&self) -> Self {
        self.renew()
    }
}
