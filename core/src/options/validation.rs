//! Applies kube-apiserver's defaults to list options, and declines the combinations that it rejects. A `/watch/`
//! path without a `watch` parameter gets no defaults and is validated as a list.

use super::{InvalidOption, ListOptions};

pub(super) const NOT_OLDER_THAN: &str = "NotOlderThan";
pub(super) const EXACT: &str = "Exact";

impl ListOptions {
    /// Applies the defaults of a kube-apiserver with the feature gate `WatchList`. Fails for an invalid
    /// combination of options.
    pub fn validate(&mut self) -> Result<(), InvalidOption> {
        if self.is_legacy_watch() {
            self.send_initial_events = Some(true);
            NOT_OLDER_THAN.clone_into(&mut self.resource_version_match);
        }
        if !self.resource_version_match.is_empty() && !self.continue_token.is_empty() {
            return Err(InvalidOption::Combination("continue cannot be combined with resourceVersionMatch"));
        }
        let rule = if self.watch { self.broken_watch_rule() } else { self.broken_list_rule() };
        rule.map_or(Ok(()), |rule| Err(InvalidOption::Combination(rule)))
    }

    /// Whether the defaults turn this watch into one with `sendInitialEvents=true`.
    fn is_legacy_watch(&self) -> bool {
        self.watch
            && self.send_initial_events.is_none()
            && self.resource_version_match.is_empty()
            && matches!(self.resource_version.as_str(), "" | "0")
    }

    fn broken_list_rule(&self) -> Option<&'static str> {
        if self.send_initial_events.is_some() {
            return Some("sendInitialEvents needs watch=true");
        }
        match (self.resource_version_match.as_str(), self.resource_version.as_str()) {
            (EXACT | NOT_OLDER_THAN, "") => Some("resourceVersionMatch needs a resourceVersion"),
            (EXACT, "0") => Some("resourceVersionMatch=Exact needs a resourceVersion other than 0"),
            ("" | EXACT | NOT_OLDER_THAN, _) => None,
            _ => Some("resourceVersionMatch must be Exact or NotOlderThan"),
        }
    }

    fn broken_watch_rule(&self) -> Option<&'static str> {
        match (self.send_initial_events, self.resource_version_match.as_str()) {
            (None, "") | (Some(_), NOT_OLDER_THAN) => None,
            (None, _) => Some("resourceVersionMatch on a watch needs sendInitialEvents"),
            (Some(_), _) => Some("sendInitialEvents needs resourceVersionMatch=NotOlderThan"),
        }
    }
}
