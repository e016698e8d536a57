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
use weir_daemon::internal::Retried;
use weir_upstream::Connection;

use super::error::ReadError;
use super::request::{self, RequestError};
use super::watch::WatchError;
use super::watch::decode::EventBuffer;

/// The path of the APIService collection.
const COLLECTION_PATH: &str = "/apis/apiregistration.k8s.io/v1/apiservices";

/// The `timeoutSeconds` of each watch.
const WATCH_TIMEOUT_SECONDS: u32 = 1_800;

/// The delay between watches.
const REWATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The backoff after a failed watch doubles between these bounds.
const MIN_BACKOFF: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// The retry delay after a 403 or 404, neither of which is transient.
const REFUSED_BACKOFF: Duration = Duration::from_secs(600);

/// The largest accepted event, in bytes.
const MAX_EVENT_BYTES: usize = 4 << 20;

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

impl ApiService {
    /// Whether it routes to an aggregated server.
    fn is_aggregated(&self) -> bool {
        self.spec.service.is_some()
    }
}

/// Whether an aggregated API server serves a resource.
pub(super) async fn is_aggregated(
    connection: &Connection,
    resource: &GroupVersionResource,
) -> Result<bool, RequestError> {
    if resource.group.is_empty() {
        return Ok(false);
    }
    let path = RequestTarget::from_escaped_path(COLLECTION_PATH)
        .with_segment(&api_service_name(resource))
        .to_string();
    let service = request::ignore_not_found(request::get_json::<ApiService>(connection, &path).await)?;
    Ok(service.is_some_and(|service| service.is_aggregated()))
}

/// Resolves when an aggregated server takes over a custom resource; never for a built-in one. If weir may not
/// watch APIServices, the change is noticed only when the main watch ends.
pub(super) async fn until_aggregated(connection: Arc<Connection>, spec: Arc<MirrorSpec>) -> ReadError {
    if spec.form == JsonForm::BuiltIn {
        return std::future::pending().await;
    }
    let mut backoff = Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF);
    loop {
        let delay = match watch_for_aggregation(&connection, &spec.id.resource).await {
            Ok(true) => return ReadError::ResourceChanged,
            Ok(false) => {
                backoff = Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF);
                jittered(REWATCH_INTERVAL)
            }
            Err(error) => {
                debug!(resource = %spec.id.resource, error = &error as &dyn Error, "cannot watch the APIService");
                if matches!(&error, WatchError::Request(error) if matches!(error.code(), Some(403 | 404))) {
                    backoff = Backoff::with_jitter(MAX_BACKOFF, MAX_BACKOFF);
                    jittered(REFUSED_BACKOFF)
                } else {
                    Retried::Feed.failed_with_delay(&spec.id, &error, MAX_BACKOFF);
                    backoff.next_delay()
                }
            }
        };
        tokio::time::sleep(delay).await;
    }
}

/// Runs one watch, which starts with the APIService's current state. Returns true as soon as it is aggregated,
/// and false when the watch ends.
async fn watch_for_aggregation(
    connection: &Connection,
    resource: &GroupVersionResource,
) -> Result<bool, WatchError> {
    let path = RequestTarget::from_escaped_path(COLLECTION_PATH)
        .with_param("watch", true)
        .with_param("resourceVersion", 0)
        .with_param("timeoutSeconds", WATCH_TIMEOUT_SECONDS)
        .with_name_selector(&api_service_name(resource))
        .to_string();
    let mut body = request::get(connection, &path).await?.into_body();
    let mut buffer = EventBuffer::new(Format::Json);
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.map_err(WatchError::Body)?.into_data() {
            buffer.push(&data);
        }
        if buffer.len() > MAX_EVENT_BYTES {
            return Err(WatchError::LongEvent);
        }
        let Some(events) = buffer.take() else { continue };
        for event in events.iter() {
            match event? {
                (WatchKind::Added | WatchKind::Modified, object) if is_aggregated_object(object) => {
                    return Ok(true);
                }
                (WatchKind::Error, object) => return Err(events.status_error(object)),
                _ => {}
            }
        }
    }
    Ok(false)
}

fn is_aggregated_object(object: &[u8]) -> bool {
    serde_json::from_slice::<ApiService>(object).is_ok_and(|service| service.is_aggregated())
}

fn api_service_name(resource: &GroupVersionResource) -> String {
    format!("{}.{}", resource.served_version(), resource.group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_api_service_with_a_service_is_aggregated() {
        let local = r#"{"spec":{"group":"metering.test","version":"v1","groupPriorityMinimum":1000}}"#;
        let other = r#"{"spec":{"group":"metering.test","service":{"namespace":"a","name":"b","port":443}}}"#;
        let none = r#"{"spec":{"service":null}}"#;
        let results = [local, other, none, "{}", "x"].map(|object| is_aggregated_object(object.as_bytes()));
        assert_eq!(results, [false, true, false, false, false]);
    }

    #[test]
    fn an_api_service_is_named_after_its_version_and_group() {
        assert_eq!(
            api_service_name(&GroupVersionResource::new("metering.test", "v1", "gauges")),
            "v1.metering.test"
        );
    }
}
