//! Decides who waits for a proof, and what starts a mirror.

mod demand;
mod fleets;
mod get_sharing;
mod pollers;
mod probes;

pub use self::demand::ListDemand;
pub use self::fleets::{Fleets, Reader};
pub use self::get_sharing::GetSharing;
pub use self::pollers::{PollerWait, Pollers};
pub use self::probes::{Arrivals, ProbePolicy};
