//! Detects whether an aggregated API server serves a custom resource.
//!
//! A CRD and an aggregated server can both claim one group version, and the APIService decides between them.
//! When it switches, upstream ends no watch and the CRD remains; only the APIService changes.

use std::sync::Arc;

use futures_util::StreamExt;
use serde::Deserialize;
use serde::de::IgnoredAny;
use weir_core::mirror::{JsonForm, MirrorSpec};
use weir_core::{GroupVersionResource, RequestTarget};
use weir_upstream::Connection;

use super::error::ReadError;
use super::object_watch::WatchedObject;
use super::request::{self, RequestError};

/// The path of the APIService collection.
const COLLECTION_PATH: &str = "/apis/apiregistration.k8s.io/v1/apiservices";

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
    let name = api_service_name(&spec.id.resource);
    let service = WatchedObject {
        mirror: spec.id.clone(),
        collection: COLLECTION_PATH,
        name,
        accept: "application/json",
    };
    let mut states = service.states::<ApiService>(connection);
    while !states.next().await.flatten().is_some_and(|service| service.is_aggregated()) {}
    ReadError::ResourceChanged
}

fn api_service_name(resource: &GroupVersionResource) -> String {
    format!("{}.{}", resource.version, resource.group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_api_service_with_a_service_is_aggregated() {
        let local = r#"{"spec":{"group":"metering.test","version":"v1","groupPriorityMinimum":1000}}"#;
        let other = r#"{"spec":{"group":"metering.test","service":{"namespace":"a","name":"b","port":443}}}"#;
        let none = r#"{"spec":{"service":null}}"#;
        let results = [local, other, none, "{}", "x"].map(|object| {
            serde_json::from_slice::<ApiService>(object.as_bytes())
                .is_ok_and(|service| service.is_aggregated())
        });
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
