//! The access log: one line for each finished request, among the process's other log lines.
//!
//! It has only selected parameters and headers, because others can hold a secret: a token, or the command of an exec.

use std::borrow::Cow;

use http::request::Parts;
use http::{HeaderMap, Response};
use tracing::info;
use weir_core::query::Query;
use weir_daemon::telemetry::ACCESS_LOG_TARGET;

use super::record::{RequestRecord, RequestSink, Stage, cut};
use crate::pass::Pass;

/// Logs each request when its response has ended.
#[derive(Clone, Copy, Debug)]
pub struct AccessLog;

/// The fields of a line for which the released [`RequestRecord`] has no room.
#[derive(Debug, Default)]
pub(super) struct LogDetails {
    resource_version: Box<str>,
    audit_id: Box<str>,
    cause: Option<&'static str>,
}

impl RequestSink for AccessLog {
    fn record(&self, request: &RequestRecord, stage: Stage, _new_bytes: u64) {
        LogDetails::default().log(request, stage);
    }
}

impl LogDetails {
    pub(super) fn of(request: &Parts) -> Self {
        let query = Query::parse(request.uri.query().unwrap_or_default());
        Self {
            resource_version: cut(query.get("resourceVersion").unwrap_or_default().as_bytes()),
            audit_id: audit_id(&request.headers).unwrap_or_default(),
            cause: None,
        }
    }

    pub(super) fn add_response<B>(&mut self, response: &Response<B>) {
        if let Some(id) = audit_id(response.headers()) {
            self.audit_id = id;
        }
        self.cause = response.extensions().get().copied().and_then(Pass::cause);
    }

    pub(super) fn log(&self, request: &RequestRecord, stage: Stage) {
        let Stage::Finished { duration, bytes } = stage else { return };
        info!(
            target: ACCESS_LOG_TARGET,
            verb = request.verb,
            resource = field(&request.resource).as_deref(),
            path = field(&request.path).as_deref(),
            label_selector = field(&request.label_selector).as_deref(),
            field_selector = field(&request.field_selector).as_deref(),
            shard_selector = field(&request.shard_selector).as_deref(),
            resource_version = field(&self.resource_version).as_deref(),
            code = request.code,
            source = request.source.label(),
            cause = self.cause.map(tracing::field::display),
            bytes,
            seconds = duration.as_micros() as f64 / 1e6,
            user = request.user.as_deref().and_then(field).as_deref(),
            address = request.address.map(tracing::field::display),
            user_agent = field(&request.user_agent).as_deref(),
            audit_id = field(&self.audit_id).as_deref(),
            trace_id = request.trace_id.as_deref(),
            "request"
        );
    }
}

fn audit_id(headers: &HeaderMap) -> Option<Box<str>> {
    headers.get("audit-id").map(|id| cut(id.as_bytes()))
}

/// A text from the client, or `None` if it is empty. Both log formats quote it, but JSON leaves some control
/// characters and all changes of writing direction as they are, and a terminal would obey them.
fn field(text: &str) -> Option<Cow<'_, str>> {
    let is_invisible =
        |character: char| !matches!(character, ' '..='~') && character.escape_debug().len() > 1;
    if !text.contains(is_invisible) {
        return (!text.is_empty()).then_some(Cow::Borrowed(text));
    }
    let mut escaped = String::new();
    for character in text.chars() {
        match is_invisible(character) {
            true => escaped.extend(character.escape_debug()),
            false => escaped.push(character),
        }
    }
    Some(Cow::Owned(escaped))
}
