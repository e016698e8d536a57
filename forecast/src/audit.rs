//! Forecasts from an apiserver's audit log which reads mirrors would serve, and which workloads to route.
//!
//! 1. `files`, `input` and `json` find the audit events in each log, whatever store has exported it.
//! 2. `event` parses a read as the proxy would, and `tally` counts the reads by user and outcome.
//! 3. `fleets` and `pollers` find the reads that would share a proof.
//! 4. `report` adds up the outcomes, and `clients` tells how to route each user.

mod clients;
mod event;
mod files;
mod fleets;
mod gke;
mod input;
mod json;
mod pollers;
mod progress;
mod report;
mod tally;
#[cfg(test)]
mod tests;
mod text;

pub use self::files::{LogError, report};
pub use self::input::InputError;
pub use self::report::Report;
pub use self::text::render;
