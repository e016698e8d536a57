//! The two forecasts behind `weir advise`. No server of weir runs this code.
//!
//! [`metrics`] tells from an apiserver's `/metrics` how much CPU time weir would save, and [`audit`] tells from its
//! audit log which reads mirrors would serve. Both take weir's own rules and constants from [`weir_reads`].
//!
//! # Using this crate
//!
//! ```no_run
//! use weir_forecast::audit;
//!
//! let report = audit::report(&["audit.log".into()])?;
//! println!("{}", audit::render(&report));
//! # Ok::<(), audit::LogError>(())
//! ```

pub mod audit;
pub mod metrics;
#[cfg(test)]
#[path = "../../daemon/src/text/testing.rs"]
mod saved_text;
mod unpack;

/// The guide for the clients that read Events.
const EVENTS_GUIDE: &str = "docs/guides/job-runners.md";
/// The remedy for reads of Events that costs less than weir, since it needs no further process.
const EVENTS_CACHE_REMEDY: &str = "if you own the apiservers, start them with --watch-cache-sizes=events#100";
