//! The paths and names of release 0.1. Nothing else in the workspace may use them.

pub use crate::harness::{
    client, growth, mirror as mirrored, pods, processes, report, scripted, server as served, simulated,
};
use crate::load::report::Row;
use crate::load::run::{Endpoint, Tally};
use crate::load::servers::{NoProcess, Reading};

impl Row {
    #[doc(hidden)]
    pub fn of(endpoint: &Endpoint, tally: &Tally, before: &Reading) -> Result<Self, NoProcess> {
        endpoint.row(tally, before)
    }
}
