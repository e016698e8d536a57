//! Detects whether an aggregated API server serves a custom resource.
//!
//! A CRD and an aggregated server can both claim one group version, and the APIService decides between them.
//! When it switches, upstream ends no watch and the CRD remains; only the APIService changes.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tracing::debug;
use weir_core::mirror::{Format, JsonForm, MirrorSpec};
use weir_core::object::watch_line::WatchKind;
use weir_core::{GroupVersionResource, RequestTarget};
use weir_daemon::backoff::{Backoff, jittered};
use weir_upstream::Connection;

use super::error::ReadError;
use super::request::{self, RequestError};
use super::watch::WatchError;
use super::watch::decode::Unread;

/// The path of the APIService collection.
const COLLECTION: &str = "/apis/apiregistration.k8s.io/v1/apiservices";

/// The `timeoutSeconds` of each watch.
const SECONDS: u32 = 540;

/// The delay between watches.
const REWATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The backoff after a failed watch doubles between these bounds.
const MIN_BACKOFF: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// The retry delay after a 403 or 404, neither of which is transient.
const REFUSED_BACKOFF: Duration = Duration::from_secs(600);

/// The largest accepted event, in bytes.
const MAX_EVENT: usize = 4 << 20;

/// An APIService, which routes the requests for a group version.
#[derive(Deserialize)]
struct ApiService {
    #[serde(default)]
    spec: ApiServiceSpec,
}

#[derive(Default, Deserialize)]
struct ApiServiceSpec {
    #[serde(default)]
    service: Option<IgnoredAny>,
}

/// The reason why an APIService watch ended.
enum Ended {
    /// An aggregated server now serves the group version.
    Moved,
    /// The watch timed out or was closed.
    Again,
}

// === impl ApiService ===

impl ApiService {
    /// Whether it routes to an aggregated server.
    fn is_aggregated(&self) -> bool {
        self.spec.service.is_some()
    }
}

/// Whether an aggregated API server serves a resource.
pub(super) async fn is_aggregated(
    connection: &Connection,
    wanted: &GroupVersionResource,
) -> Result<bool, RequestError> {
    if wanted.group.is_empty() {
        return Ok(false);
    }
    let path = RequestTarget::from_escaped_path(COLLECTION).with_segment(&name(wanted)).to_string();
    match request::get_json::<ApiService>(connection, &path).await {
        Ok(service) => Ok(service.is_aggregated()),
        Err(error) if error.code() == Some(404) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Resolves when an aggregated server takes over a custom resource; never for a built-in one. If weir may not
/// watch APIServices, the change is noticed only when the main watch ends.
pub(super) async fn moved(connection: Arc<Connection>, spec: Arc<MirrorSpec>) -> ReadError {
    if spec.form == JsonForm::BuiltIn {
        return std::future::pending().await;
    }
    let mut backoff = Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF);
    loop {
        let delay = match watch(&connection, &spec.id.resource).await {
            Ok(Ended::Moved) => return ReadError::Changed,
            Ok(Ended::Again) => {
                backoff = Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF);
                jittered(REWATCH_INTERVAL)
            }
            Err(error) => {
                debug!(resource = %spec.id.resource, error = &error as &dyn Error, "cannot watch the APIService");
                if matches!(&error, WatchError::Request(error) if matches!(error.code(), Some(403 | 404))) {
                    backoff = Backoff::with_jitter(MAX_BACKOFF, MAX_BACKOFF);
                    jittered(REFUSED_BACKOFF)
                } else {
                    backoff.next_delay()
                }
            }
        };
        tokio::time::sleep(delay).await;
    }
}

/// Runs one watch, which starts with the APIService's current state.
async fn watch(connection: &Connection, wanted: &GroupVersionResource) -> Result<Ended, WatchError> {
    let path = RequestTarget::from_escaped_path(COLLECTION)
        .with_param("watch", true)
        .with_param("resourceVersion", 0)
        .with_param("timeoutSeconds", SECONDS)
        .with_name_selector(&name(wanted))
        .to_string();
    let mut body = request::get(connection, &path).await?.into_body();
    let mut unread = Unread::new(Format::Json);
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.map_err(WatchError::Body)?.into_data() {
            unread.push(&data);
        }
        if unread.len() > MAX_EVENT {
            return Err(WatchError::LongEvent);
        }
        let Some(events) = unread.take() else { continue };
        for event in events.iter() {
            match event? {
                (WatchKind::Added | WatchKind::Modified, object) if says_aggregated(object) => {
                    return Ok(Ended::Moved);
                }
                (WatchKind::Error, object) => return Err(events.error_of(object)),
                _ => {}
            }
        }
    }
    Ok(Ended::Again)
}

fn says_aggregated(object: &[u8]) -> bool {
    serde_json::from_slice::<ApiService>(object).is_ok_and(|service| service.is_aggregated())
}

fn name(wanted: &GroupVersionResource) -> String {
    format!("{}.{}", wanted.version, wanted.group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_api_service_with_a_service_is_aggregated() {
        let local = r#"{"spec":{"group":"metering.test","version":"v1","groupPriorityMinimum":1000}}"#;
        let other = r#"{"spec":{"group":"metering.test","service":{"namespace":"a","name":"b","port":443}}}"#;
        let none = r#"{"spec":{"service":null}}"#;
        let said = [local, other, none, "{}", "x"].map(|object| says_aggregated(object.as_bytes()));
        assert_eq!(said, [false, true, false, false, false]);
    }

    #[test]
    fn an_api_service_is_named_after_its_version_and_group() {
        assert_eq!(name(&GroupVersionResource::new("metering.test", "v1", "gauges")), "v1.metering.test");
    }
}
