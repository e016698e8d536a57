//! Decides who waits for a proof, and what starts a mirror.
//!
//! A proof and a mirror both cost the apiserver more than one small read, so they pay only if reads share them. Each
//! rule tells from the recent reads whether that is likely:
//!
//! | Rule | Decides whether | By |
//! |---|---|---|
//! | [`RecentDemand`] | a read starts a mirror | [`REPEATED_LISTS`], or [`SUSTAINED_READS`] for Events |
//! | [`LoadCost`] | those reads of Events start their mirror | their [`Scan`]s, against that of loading it |
//! | [`Fleets`] | a small consistent list waits for a proof | [`FLEET_MEMBERS`] |
//! | [`Pollers`] | a large consistent list of Events waits for a proof | [`POLLS`] and the [`comparison_interval`], unless a useless wait has earned credit |
//! | [`GetSharing`] | a consistent get waits for a probe | [`SHARED_GETS`], unless a useless period has earned a pause |
//! | [`ProbePolicy`] | a feed's probe waits for further callers | the time since the last probe, unless a useless wait has earned credit |
//!
//! The rules are given the time, and their callers do the locking. So `weir advise` can replay an audit log through
//! the same code that the proxy runs.

mod bounds;
mod credit;
mod demand;
mod fleets;
mod get_sharing;
mod load_cost;
mod pollers;
mod probes;
mod scans;
mod threshold;

pub use self::bounds::{
    BUSY_ADVANCES, DEFAULT_DIRECT_READS, MAX_DIRECT_OBJECTS, MAX_EVENT_DELAY, PAUSE_PER_WATCH,
};
pub use self::demand::{Demand, REPEATED_LISTS, RecentDemand, SUSTAINED_READS};
pub use self::fleets::{FLEET_MEMBERS, Fleets, KUBELET_PREFIX, Reader};
pub use self::get_sharing::{GetSharing, SHARED_GETS};
pub use self::load_cost::{Counted, EventRead, LoadCost, LoadStep, OPEN_WATCHES};
pub use self::pollers::{POLLS, PollerRead, Pollers};
pub use self::probes::{Arrivals, ProbePolicy};
pub use self::scans::{RECENT_EVENT, Scan, comparison_interval, is_poll, next_event_wait};
pub use self::threshold::Threshold;
