//! Applies kube-apiserver's defaults to list options, then validates them in its order and reports all errors
//! in one 422. A `/watch/` path without a `watch` parameter gets no defaults and is validated as a list.

use super::{ListOptions, WatchListGate};
use crate::go_text::quote;
use crate::status::{Cause, Details, Status};

pub(super) const NOT_OLDER_THAN: &str = "NotOlderThan";
pub(super) const EXACT: &str = "Exact";

const MATCH: &str = "resourceVersionMatch";
const INITIAL: &str = "sendInitialEvents";

/// The validation errors found so far.
#[derive(Default)]
struct ErrorList(Vec<Cause>);

impl ListOptions {
    /// Applies the defaults and validates the options. Returns 422 for an invalid combination.
    pub fn validate(&mut self, gate: WatchListGate) -> Result<(), Status> {
        if gate == WatchListGate::On && self.is_legacy_watch() {
            self.send_initial_events = Some(true);
            NOT_OLDER_THAN.clone_into(&mut self.resource_version_match);
        }
        let errors = if self.watch { validate_watch(self, gate) } else { validate_list(self) };
        errors.into_result()
    }

    /// Whether the defaults turn this watch into one with `sendInitialEvents=true`.
    fn is_legacy_watch(&self) -> bool {
        self.watch
            && self.send_initial_events.is_none()
            && self.resource_version_match.is_empty()
            && matches!(self.resource_version.as_str(), "" | "0")
    }
}

fn validate_list(options: &ListOptions) -> ErrorList {
    let mut errors = ErrorList::default();
    let version_match = options.resource_version_match.as_str();
    if !version_match.is_empty() {
        if options.resource_version.is_empty() {
            errors.forbid(MATCH, "resourceVersionMatch is forbidden unless resourceVersion is provided");
        }
        if !options.continue_token.is_empty() {
            errors.forbid(MATCH, "resourceVersionMatch is forbidden when continue is provided");
        }
        if version_match != EXACT && version_match != NOT_OLDER_THAN {
            errors.unsupported(MATCH, version_match, &[EXACT, NOT_OLDER_THAN, ""]);
        }
        if version_match == EXACT && options.resource_version == "0" {
            errors.forbid(MATCH, "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"");
        }
    }
    if options.send_initial_events.is_some() {
        errors.forbid(INITIAL, "sendInitialEvents is forbidden for list");
    }
    errors
}

fn validate_watch(options: &ListOptions, gate: WatchListGate) -> ErrorList {
    let mut errors = ErrorList::default();
    let version_match = options.resource_version_match.as_str();
    if options.send_initial_events.is_some() {
        if version_match != NOT_OLDER_THAN {
            errors.forbid(MATCH, "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan");
        }
        if gate == WatchListGate::Off {
            let text =
                "sendInitialEvents is forbidden for watch unless the WatchList feature gate is enabled";
            errors.forbid(INITIAL, text);
        }
    }
    if !version_match.is_empty() {
        if options.send_initial_events.is_none() {
            errors.forbid(
                MATCH,
                "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
            );
        }
        if version_match != NOT_OLDER_THAN {
            errors.unsupported(MATCH, version_match, &[NOT_OLDER_THAN]);
        }
        if !options.continue_token.is_empty() {
            errors.forbid(MATCH, "resourceVersionMatch is forbidden when continue is provided");
        }
    }
    errors
}

impl ErrorList {
    fn forbid(&mut self, field: &'static str, text: &str) {
        self.push("FieldValueForbidden", format!("Forbidden: {text}"), field);
    }

    fn unsupported(&mut self, field: &'static str, value: &str, supported: &[&str]) {
        let supported: Vec<String> = supported.iter().map(|text| quote(text)).collect();
        let text = format!("Unsupported value: {}: supported values: {}", quote(value), supported.join(", "));
        self.push("FieldValueNotSupported", text, field);
    }

    fn push(&mut self, reason: &'static str, message: String, field: &'static str) {
        self.0.push(Cause { reason: reason.into(), message: message.into(), field: field.into() });
    }

    fn into_result(self) -> Result<(), Status> {
        if self.0.is_empty() {
            return Ok(());
        }
        let message = format!("ListOptions.meta.k8s.io \"\" is invalid: {}", self.joined());
        let details = Details {
            group: "meta.k8s.io".into(),
            kind: "ListOptions".into(),
            causes: self.0,
            ..Details::default()
        };
        Err(Status::new(422, "Invalid", message).with_details(details))
    }

    /// Formats a single error as it is, and several as a deduplicated list in brackets.
    fn joined(&self) -> String {
        let mut texts: Vec<String> = Vec::new();
        for cause in &self.0 {
            let text = format!("{}: {}", cause.field, cause.message);
            if !texts.contains(&text) {
                texts.push(text);
            }
        }
        if let [text] = texts.as_slice() { text.clone() } else { format!("[{}]", texts.join(", ")) }
    }
}
