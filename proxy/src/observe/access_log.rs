//! The access log: one line for each finished request, among the process's other log lines.
//!
//! It has only selected parameters and headers, because others can hold a secret: a token, or the command of an exec.

use std::borrow::Cow;

use tracing::info;
use weir_daemon::escape;
use weir_daemon::telemetry::ACCESS_LOG_TARGET;

use super::output::ResponseOutput;
use super::record::{RequestRecord, RequestSink, Stage};

/// Logs each request when its response has ended.
#[derive(Clone, Copy, Debug)]
pub struct AccessLog;

impl RequestSink for AccessLog {
    fn record(&self, request: &RequestRecord, stage: Stage, _new: ResponseOutput) {
        let Stage::Finished { duration, bytes } = stage else { return };
        info!(
            target: ACCESS_LOG_TARGET,
            verb = request.verb,
            resource = field(&request.resource).as_deref(),
            path = field(&request.path).as_deref(),
            label_selector = field(&request.label_selector).as_deref(),
            field_selector = field(&request.field_selector).as_deref(),
            shard_selector = field(&request.shard_selector).as_deref(),
            resource_version = field(&request.resource_version).as_deref(),
            code = request.code,
            source = request.source.label(),
            cause = request.cause.map(tracing::field::display),
            bytes,
            seconds = duration.as_micros() as f64 / 1e6,
            user = request.user.as_deref().and_then(field).as_deref(),
            address = request.address.map(tracing::field::display),
            user_agent = field(&request.user_agent).as_deref(),
            audit_id = field(&request.audit_id).as_deref(),
            trace_id = request.trace_id.as_deref(),
            "request"
        );
    }
}

/// A text from the client, or `None` if it is empty. Both log formats quote it, but JSON leaves some control
/// characters and all changes of writing direction as they are, and a terminal would obey them.
fn field(text: &str) -> Option<Cow<'_, str>> {
    (!text.is_empty()).then(|| escape::line(text))
}
