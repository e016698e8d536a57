//! `metav1.Status`, the body of weir's error responses.
//!
//! kube-apiserver reports the same failure with a different message, code or reason depending on where it
//! detects it. Look for the constructor that matches the situation before building a `Status` by hand.

mod errors;
mod json;
mod protobuf;
#[cfg(test)]
mod tests;
mod tree;
mod yaml;

use std::borrow::Cow;

pub use errors::DEADLINE_BODY;
pub(crate) use json::to_go_json;

/// A `v1` Status with `status: Failure`. Empty fields are omitted from JSON and YAML.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The HTTP status code.
    pub code: u16,
    /// The machine-readable reason, for example `BadRequest`. Empty where kube-apiserver sends none.
    pub reason: Cow<'static, str>,
    /// The human-readable message.
    pub message: Cow<'static, str>,
    /// `details`. `Some` of an empty value is written as `{}`.
    pub details: Option<Details>,
    /// `metadata.continue`: the replacement for an expired continue token.
    pub continue_token: Option<String>,
}

/// The `details` of a Status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// The object's name.
    pub name: Cow<'static, str>,
    /// The API group.
    pub group: Cow<'static, str>,
    /// The kind or, in most of kube-apiserver's errors, the plural resource name.
    pub kind: Cow<'static, str>,
    /// The object's UID.
    pub uid: Cow<'static, str>,
    /// The individual causes.
    pub causes: Vec<Cause>,
    /// Seconds to wait before retrying. Also sent as `Retry-After` if greater than 0.
    pub retry_after_seconds: u32,
}

/// One entry of `details.causes`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cause {
    /// The machine-readable reason.
    pub reason: Cow<'static, str>,
    /// The human-readable message.
    pub message: Cow<'static, str>,
    /// The field that caused the error.
    pub field: Cow<'static, str>,
}

impl Status {
    /// Creates a status without details.
    pub fn new(code: u16, reason: &'static str, message: impl Into<Cow<'static, str>>) -> Self {
        Self { code, reason: reason.into(), message: message.into(), details: None, continue_token: None }
    }

    /// Sets the details.
    #[must_use]
    pub fn with_details(self, details: Details) -> Self {
        Self { details: Some(details), ..self }
    }

    /// The value of the `Retry-After` header, or `None` if it should not be sent.
    pub fn retry_after_seconds(&self) -> Option<u32> {
        self.details.as_ref().map(|details| details.retry_after_seconds).filter(|&seconds| seconds > 0)
    }

    /// Encodes as compact JSON with a trailing newline.
    pub fn to_json(&self) -> String {
        to_go_json(&tree::of_status(self)) + "\n"
    }

    /// Encodes as indented JSON without a trailing newline.
    pub fn to_pretty_json(&self) -> String {
        json::to_pretty_go_json(&tree::of_status(self))
    }

    /// Encodes as YAML, with every string quoted. The values are kube-apiserver's, but the layout is not.
    pub fn to_yaml(&self) -> String {
        yaml::of_fields(&tree::fields_of(self))
    }

    /// Encodes as protobuf, including the envelope.
    pub fn to_protobuf(&self) -> Vec<u8> {
        protobuf::of_status(self)
    }

    /// Encodes as an `ERROR` event of a JSON watch, with a trailing newline.
    pub fn to_watch_line(&self) -> String {
        format!("{{\"type\":\"ERROR\",\"object\":{}}}\n", to_go_json(&tree::of_status(self)))
    }

    /// Encodes as an `ERROR` event of a protobuf watch, including the length prefix.
    pub fn to_watch_frame(&self) -> Vec<u8> {
        protobuf::watch_frame("ERROR", &self.to_protobuf())
    }
}
