//! The costs of reading Events, directly and through weir. `make bench-weights` does not measure them.
//!
//! Times are in microseconds of CPU time of kube-apiserver 1.37 and etcd together, on the machine of
//! `weights.json`.

/// An Event that a list reads from etcd. A list among 10,000 takes 125 ms, whatever its selector.
pub(super) const SCANNED_BY_LIST: f64 = 12.5;
/// An Event that the start of a watch reads from etcd. 200 watches among 2,000 take 11.7 s.
pub(super) const SCANNED_BY_WATCH: f64 = 29.0;
/// A new Event that one watch decodes. 400 take 4.2 s for 200 watches.
pub(super) const DECODED_BY_WATCH: f64 = 52.0;

/// The share of a list's time that is left with weir, while Events are written.
pub(super) const LEFT_OF_LIST: f64 = 0.1;
/// While no Event is written, each of weir's comparisons costs up to as much as so many lists.
pub(super) const QUIET_LISTS_PER_COMPARISON: f64 = 2.0;
/// The share of a watch's time that is left with weir.
pub(super) const LEFT_OF_WATCH: f64 = 0.25;
/// weir's own time is at most this share of the time that it saves.
pub(super) const WEIR_PER_SAVED: f64 = 1.0 / 3.0;
