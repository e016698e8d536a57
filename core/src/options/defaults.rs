//! kube-apiserver's defaults for `ListOptions`.
//!
//! They turn a legacy watch, whose `resourceVersion` is unset or `0`, into one with `sendInitialEvents=true`.
//! A `/watch/` path does not set `watch`, so it gets no defaults.

use super::{ListOptions, WatchListGate};
use crate::status::Status;

pub(super) const NOT_OLDER_THAN: &str = "NotOlderThan";
pub(super) const EXACT: &str = "Exact";

impl ListOptions {
    /// Applies the defaults and validates the options. Returns 422 for an invalid combination.
    pub fn validate(&mut self, gate: WatchListGate) -> Result<(), Status> {
        if gate == WatchListGate::On && self.is_legacy_watch() {
            self.send_initial_events = Some(true);
            NOT_OLDER_THAN.clone_into(&mut self.resource_version_match);
        }
        super::validation::check(self, gate)
    }

    fn is_legacy_watch(&self) -> bool {
        self.watch
            && self.send_initial_events.is_none()
            && self.resource_version_match.is_empty()
            && matches!(self.resource_version.as_str(), "" | "0")
    }
}
