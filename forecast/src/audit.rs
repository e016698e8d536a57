//! Forecasts from an apiserver's audit log which reads mirrors would serve, and which workloads to route.
//!
//! 1. `files`, `input` and `json` find the audit events in each log, whatever store has exported it.
//! 2. `event` parses a read as the proxy would, and `tally` counts the reads by user and outcome.
//! 3. `mirrors`, `fleets` and `pollers` replay the reads through weir's rules, in the order of their `timeline`.
//! 4. `report` adds up the outcomes, and `clients` tells how to route each user. `omissions` tells what the log
//!    cannot show.
//!
//! The report prints the assumptions that matter most. Besides, a watch counts as served even if weir would
//! read its initial events at the apiserver, or pass it through for an unusual WebSocket handshake, which no
//! log shows.

mod clients;
mod event;
mod files;
mod fleets;
mod gke;
mod input;
mod json;
mod mirrors;
mod omissions;
mod pollers;
mod progress;
mod report;
mod tally;
#[cfg(test)]
mod tests;
mod text;
mod timeline;

pub use self::files::{LogError, report};
pub use self::input::InputError;
pub use self::report::Report;
pub use self::text::render;
