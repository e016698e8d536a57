//! Ticks: writes to a designated object, which produce an event in a quiet collection when a client needs
//! one. Once the feed has reached a tick, it has every write that was acknowledged before the tick was sent.
//!
//! A no-op write returns the revision of an older write, which proves nothing. So each tick writes a unique
//! value, and counts only if the response contains it.
//!
//! Ticks are optional, because a tick is a real write whose event also reaches the object's other watchers.
//! weir does not create the object, which would need more permissions and leave objects that nobody asked
//! for. Each resource needs its own object: a write to one Lease does not show that the watch of pods is
//! current. Cluster-scoped resources have no ticks, since a fake Node is worse than a slow list.
//!
//! The patch asks for a response with metadata only, so weir never receives a Secret's data from a tick.

use std::collections::HashMap;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::{Instant, timeout};
use tracing::{debug, info};
use weir_core::mirror::MirrorSpec;
use weir_core::{RequestTarget, ResourceVersion};
use weir_daemon::Retried;
use weir_upstream::Connection;

use crate::feed::metrics::FeedCounters;
use crate::feed::request::{self, RequestError};

/// The name of every tick object.
pub const TICK_NAME: &str = "weir-tick";
/// The annotation that is written.
const ANNOTATION: &str = "weir.dev/tick";
/// The minimum interval between a feed's ticks: at most five a second, as each can reach every watcher.
const MIN_TICK_INTERVAL: Duration = Duration::from_millis(200);
/// The backoff after a failed tick.
const FAILURE_BACKOFF: Duration = Duration::from_secs(60);
/// The timeout for the write. By then its callers have been served another way.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum length of a namespace name.
const MAX_NAMESPACE_LENGTH: usize = 63;

/// The namespace of the tick objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TickNamespace(Arc<str>);

/// The input is not a valid namespace name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a namespace name has at most 63 lowercase letters, digits and '-', and starts and ends with a letter or digit"
)]
pub struct NotANamespace;

/// Writes the ticks of one mirror.
#[derive(Debug)]
pub(crate) struct Tick {
    path: String,
    counters: FeedCounters,
    schedule: Mutex<TickSchedule>,
}

/// The earliest time for the next tick, and whether the last one failed.
#[derive(Clone, Copy, Debug)]
struct TickSchedule {
    next: Instant,
    has_failed: bool,
}

/// The reason why a tick failed.
#[derive(Debug, thiserror::Error)]
enum TickError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("the write timed out")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("the response lacks the written annotation")]
    NotWritten,
}

#[derive(Deserialize)]
struct PatchResponse {
    metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    resource_version: String,
    #[serde(default)]
    annotations: HashMap<String, String>,
}

impl FromStr for TickNamespace {
    type Err = NotANamespace;

    fn from_str(text: &str) -> Result<Self, NotANamespace> {
        let is_alphanumeric = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        let bytes = text.as_bytes();
        let (Some(first), Some(last)) = (bytes.first(), bytes.last()) else { return Err(NotANamespace) };
        let is_name = bytes.iter().all(|byte| is_alphanumeric(*byte) || *byte == b'-')
            && is_alphanumeric(*first)
            && is_alphanumeric(*last)
            && bytes.len() <= MAX_NAMESPACE_LENGTH;
        is_name.then(|| Self(text.into())).ok_or(NotANamespace)
    }
}

impl std::fmt::Display for TickNamespace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl Tick {
    /// Creates the tick of a mirror; `None` for a cluster-scoped resource, and for Events, whose exporters would record
    /// every tick.
    pub(crate) fn of(spec: &MirrorSpec, namespace: &TickNamespace, counters: &FeedCounters) -> Option<Self> {
        let object = RequestTarget::collection(&spec.id.resource, Some(&namespace.0)).with_segment(TICK_NAME);
        let schedule = Mutex::new(TickSchedule { next: Instant::now(), has_failed: false });
        // Use a fixed field manager, independent of the User-Agent.
        let path = object.with_param("fieldManager", "weir").to_string();
        (spec.is_namespaced && !spec.id.resource.is_events()).then(|| Self {
            path,
            counters: counters.clone(),
            schedule,
        })
    }

    /// Whether no tick has failed recently.
    pub(crate) fn is_available(&self) -> bool {
        let schedule = *self.schedule.lock();
        !schedule.has_failed || schedule.next <= Instant::now()
    }

    /// The earliest time for the next tick.
    pub(crate) fn due(&self) -> Instant {
        self.schedule.lock().next
    }

    /// Writes a tick and returns its revision. On failure, returns `None` and starts the backoff.
    pub(crate) async fn write(&self, connection: &Connection) -> Option<ResourceVersion> {
        self.on_sent();
        match timeout(WRITE_TIMEOUT, self.patch(connection))
            .await
            .unwrap_or_else(|elapsed| Err(elapsed.into()))
        {
            Ok(revision) => {
                debug!(path = self.path, %revision, "wrote a tick");
                Retried::Feed.succeeded(&self.path);
                Some(revision)
            }
            Err(error) => {
                if !matches!(&error, TickError::Request(error) if matches!(error.code(), Some(403 | 404))) {
                    Retried::Feed.failed_with_delay(&self.path, &error, FAILURE_BACKOFF);
                }
                let error: &dyn std::error::Error = &error;
                info!(path = self.path, error, backoff = ?FAILURE_BACKOFF, "cannot write a tick");
                self.on_failure();
                None
            }
        }
    }

    async fn patch(&self, connection: &Connection) -> Result<ResourceVersion, TickError> {
        let value = format!("{:016x}", rand::random::<u64>());
        let patch = format!(r#"{{"metadata":{{"annotations":{{"{ANNOTATION}":"{value}"}}}}}}"#);
        let response: PatchResponse = request::patch_metadata(connection, &self.path, patch).await?;
        response.revision_if_written(&value)
    }

    fn on_sent(&self) {
        self.counters.ticks.inc();
        *self.schedule.lock() = TickSchedule { next: Instant::now() + MIN_TICK_INTERVAL, has_failed: false };
    }

    fn on_failure(&self) {
        self.counters.failed_ticks.inc();
        *self.schedule.lock() = TickSchedule { next: Instant::now() + FAILURE_BACKOFF, has_failed: true };
    }
}

impl PatchResponse {
    fn revision_if_written(&self, value: &str) -> Result<ResourceVersion, TickError> {
        let Metadata { resource_version, annotations } = &self.metadata;
        let is_written = annotations.get(ANNOTATION).is_some_and(|found| found == value);
        let revision = resource_version.parse().ok().filter(|_| is_written);
        revision.ok_or(TickError::NotWritten)
    }
}

#[cfg(test)]
mod tests;
