//! Ends a watch that upstream should have ended.
//!
//! An apiserver ends a watch at its `timeoutSeconds`. One that hangs behind a gateway does not, and the gateway keeps
//! answering the connection's pings.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::time::{Instant, timeout_at};

/// How long a watch may be silent after its timeout. One that still delivers a backlog goes on.
const OVERDUE_TIMEOUT: Duration = Duration::from_secs(5);

/// The body of a watch, which ends once it is overdue.
#[derive(Debug)]
pub struct WatchBody {
    body: Incoming,
    /// The watch's timeout, or the time of its last data if that is later.
    due: Instant,
    is_overdue: bool,
}

impl WatchBody {
    /// Wraps the body of a watch with this `timeoutSeconds`, whose headers have just arrived.
    pub fn new(body: Incoming, timeout: Duration) -> Self {
        Self { body, due: Instant::now() + timeout, is_overdue: false }
    }

    /// The next bytes; `None` at the end. Cancel safe.
    pub async fn next(&mut self) -> Result<Option<Bytes>, hyper::Error> {
        let frame = timeout_at(self.due + OVERDUE_TIMEOUT, self.body.frame()).await;
        self.is_overdue = frame.is_err();
        let Ok(Some(frame)) = frame else { return Ok(None) };
        self.due = self.due.max(Instant::now());
        Ok(Some(frame?.into_data().unwrap_or_default()))
    }

    /// Whether the body has ended although upstream has not ended it.
    pub fn is_overdue(&self) -> bool {
        self.is_overdue
    }
}
