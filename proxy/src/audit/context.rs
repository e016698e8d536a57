//! The audit context of one response. It logs the start of a watch and, when the body is dropped, the
//! completion of any response.

use std::sync::Arc;
use std::time::SystemTime;

use http::request::Parts;
use http::{HeaderName, HeaderValue, response};
use tokio_util::task::task_tracker::TaskTrackerToken;
use uuid::Uuid;
use weir_core::Status;

use crate::audit::{Audit, Event, Sink, Stage};
use crate::auth::Identity;
use crate::passthrough::PeerAddress;
use crate::request::ReadRequest;

/// The header that identifies a request in weir's and upstream's audit logs. A client's value is echoed.
pub(crate) const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");

/// The audit context of a response. Logs `ResponseComplete` on drop if a response was started.
#[derive(Debug)]
pub(crate) struct AuditContext {
    sinks: Arc<[Sink]>,
    event: Box<Event>,
    /// Keeps the writers running at shutdown, until the last event is queued.
    _writers: Vec<TaskTrackerToken>,
    is_watch: bool,
    has_begun: bool,
}

impl AuditContext {
    /// Creates the context without logging anything. `reason` is that of upstream's access review.
    pub(crate) fn new(
        audit: &Audit,
        parts: &Parts,
        request: &ReadRequest,
        user: Arc<Identity>,
        reason: Option<&str>,
        received: SystemTime,
    ) -> Self {
        let id = String::from_utf8_lossy(audit_id(parts).as_bytes()).into_owned();
        let peer = parts.extensions.get::<PeerAddress>().map(|PeerAddress(address)| *address);
        let event = Event::new(parts, &request.info, user, reason, peer, received, id);
        Self {
            sinks: audit.sinks.clone(),
            event: Box::new(event),
            _writers: audit.sinks.iter().map(Sink::hold_writer).collect(),
            is_watch: request.is_watch(),
            has_begun: false,
        }
    }

    /// Records the response's status, logs the start of a watch, and sets the audit ID header.
    pub(crate) fn start_response(&mut self, response: &mut response::Parts) {
        self.event.set_response(response.status.as_u16(), response.extensions.get::<Status>());
        self.has_begun = true;
        if self.is_watch && response.status.is_success() {
            self.log(Stage::ResponseStarted);
        }
        if let Ok(id) = HeaderValue::from_bytes(self.event.audit_id.as_bytes()) {
            response.headers.insert(AUDIT_ID, id);
        }
    }

    fn log(&mut self, stage: Stage) {
        self.event.set_stage(stage);
        let line = self.event.line();
        self.sinks.iter().for_each(|sink| sink.enqueue(line.clone()));
    }
}

impl Drop for AuditContext {
    fn drop(&mut self) {
        if self.has_begun {
            self.log(Stage::ResponseComplete);
        }
    }
}

/// The client's audit ID, or a random UUID as upstream generates.
pub(crate) fn audit_id(parts: &Parts) -> HeaderValue {
    parts.headers.get(AUDIT_ID).cloned().unwrap_or_else(random_id)
}

fn random_id() -> HeaderValue {
    let mut buffer = Uuid::encode_buffer();
    // `Uuid::new_v4` would make a system call.
    let id =
        uuid::Builder::from_random_bytes(rand::random()).into_uuid().hyphenated().encode_lower(&mut buffer);
    let mut id = HeaderValue::from_str(id).expect("a UUID is a valid header value");
    // It never repeats, so it would only displace other headers from the connection's HPACK table.
    id.set_sensitive(true);
    id
}
