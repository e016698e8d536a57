//! Populates a cluster with realistic objects. Existing objects are left unchanged, so rerunning resumes an
//! interrupted fill. [`clean()`] removes them.
//!
//! A fill is not a measurement: it is closed-loop, with a fixed number of requests in flight.

pub(crate) mod clean;
mod objects;
mod sizing;

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use serde_json::Value;
use tokio::time::Instant;
use weir_core::ObjectKey;

pub use self::clean::{clean, clean_namespaces};
pub(crate) use self::objects::ObjectBodies;
use crate::client::{ApiRequest, LoadClient, RequestError};
use crate::collection::{PREFIX, ResourceKind};
use crate::run::{Endpoint, RunError};

/// The objects to create.
#[derive(Clone, Copy, Debug)]
pub struct FillSettings {
    /// The resource.
    pub kind: ResourceKind,
    /// Number of objects.
    pub count: usize,
    /// Approximate JSON size of each in bytes when read back, including server-added fields.
    pub size: usize,
    /// Number of namespaces to spread them over.
    pub namespaces: usize,
    /// Number of nodes to spread pods over.
    pub nodes: usize,
    /// Number of concurrent requests.
    pub under_way: usize,
}

/// Result of a fill.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct FillSummary {
    /// Number of objects created.
    pub created: usize,
    /// Number of objects that already existed.
    pub existed: usize,
    /// How long it took.
    pub took: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CreateOutcome {
    Created,
    Existed,
}

/// Backoff after a 429, for up to `MAX_ATTEMPTS` attempts.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
const MAX_ATTEMPTS: usize = 30;

/// Typical size of a node with its images and conditions.
pub(crate) const NODE_BYTES: usize = 6_000;

/// The label on everything that a fill creates: its key and its value.
pub(crate) const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
pub(crate) const MANAGER: &str = "weir-bench";

/// Creates the missing objects and their namespaces. Pods also get their nodes, which the summary leaves out:
/// the pod garbage collector deletes a pod whose node does not exist.
pub async fn fill(endpoint: &Endpoint, settings: FillSettings) -> Result<FillSummary, RunError> {
    endpoint.until_stopped(Box::pin(fill_with(endpoint.writing_client(), settings))).await
}

async fn fill_with(client: LoadClient, settings: FillSettings) -> Result<FillSummary, RunError> {
    let started = Instant::now();
    if settings.kind.is_namespaced() {
        for number in 0..settings.namespaces.min(settings.count) {
            create_namespace(&client, settings.kind, &namespace(number)).await?;
        }
    }
    if settings.kind == ResourceKind::Pods {
        let count = settings.nodes.max(1).min(settings.count);
        let nodes = FillSettings { kind: ResourceKind::Nodes, count, size: NODE_BYTES, ..settings };
        create_objects(&client, nodes, 0..count).await?;
    }
    let summary = create_objects(&client, settings, 0..settings.count).await?;
    Ok(FillSummary { took: started.elapsed(), ..summary })
}

pub(crate) async fn create_namespace(
    client: &LoadClient,
    kind: ResourceKind,
    name: &str,
) -> Result<(), RunError> {
    let request = ApiRequest::create("/api/v1/namespaces", objects::namespace(name));
    create(client, &request).await.map_err(|source| request_error("create a namespace", source))?;
    if kind == ResourceKind::Pods {
        // Admission rejects pods until their service account exists, and its controller may be late.
        let path = format!("/api/v1/namespaces/{name}/serviceaccounts");
        let request = ApiRequest::create(path, objects::service_account());
        create(client, &request).await.map_err(|source| request_error("create a service account", source))?;
    }
    Ok(())
}

pub(crate) async fn create_objects(
    client: &LoadClient,
    settings: FillSettings,
    numbers: impl Iterator<Item = usize>,
) -> Result<FillSummary, RunError> {
    let settings = FillSettings { size: sizing::size_to_send(client, settings).await?, ..settings };
    let creations = stream::iter(numbers).map(|number| create_object(client, settings, number));
    let mut results = creations.buffer_unordered(settings.under_way.max(1));
    let mut summary = FillSummary::default();
    while let Some(outcome) = results.next().await {
        match outcome? {
            CreateOutcome::Created => summary.created += 1,
            CreateOutcome::Existed => summary.existed += 1,
        }
    }
    Ok(summary)
}

async fn create_object(
    client: &LoadClient,
    settings: FillSettings,
    number: usize,
) -> Result<CreateOutcome, RunError> {
    let key = key(settings, number);
    create_from(client, settings.kind, &key, ObjectBodies::new(settings, &key, number)).await
}

/// Creates one object. The apiserver ignores status on create, so a pod's status is patched afterward.
pub(crate) async fn create_from(
    client: &LoadClient,
    kind: ResourceKind,
    key: &ObjectKey,
    bodies: ObjectBodies,
) -> Result<CreateOutcome, RunError> {
    let ObjectBodies { object, status } = bodies;
    let request = ApiRequest::create(kind.collection(key.namespace()), object);
    let outcome =
        create(client, &request).await.map_err(|source| request_error("create an object", source))?;
    if let (Some(status), CreateOutcome::Created) = (status, outcome) {
        let request = ApiRequest::patch(format!("{}/status", kind.object(key)), status);
        send_with_retries(client, &request)
            .await
            .map_err(|source| request_error("set the status of an object", source))?;
    }
    Ok(outcome)
}

/// The request that creates an object with the generator's label.
pub(crate) fn creation(collection: String, name: &str, mut object: Value) -> ApiRequest {
    object["metadata"]["name"] = name.into();
    object["metadata"]["labels"][MANAGED_BY] = MANAGER.into();
    ApiRequest::create(collection, object.to_string())
}

pub(crate) async fn create(client: &LoadClient, request: &ApiRequest) -> Result<CreateOutcome, RequestError> {
    match send_with_retries(client, request).await {
        Err(RequestError::Refused { status: StatusCode::CONFLICT, .. }) => Ok(CreateOutcome::Existed),
        result => result.map(|_| CreateOutcome::Created),
    }
}

pub(crate) async fn send_with_retries(
    client: &LoadClient,
    request: &ApiRequest,
) -> Result<Bytes, RequestError> {
    let mut attempts = 1;
    loop {
        match client.fetch(request).await {
            Err(RequestError::Refused { status: StatusCode::TOO_MANY_REQUESTS, .. })
                if attempts < MAX_ATTEMPTS =>
            {
                attempts += 1;
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
            result => return result,
        }
    }
}

pub(crate) fn request_error(operation: &'static str, source: RequestError) -> RunError {
    RunError::Request { what: operation, source }
}

/// The name of a namespace.
pub(crate) fn namespace(number: usize) -> String {
    format!("{PREFIX}{number:04}")
}

/// The name of a node.
pub fn node(number: usize) -> String {
    format!("{}{number:05}", ResourceKind::Nodes.name_prefix())
}

pub(crate) fn key(settings: FillSettings, number: usize) -> ObjectKey {
    match settings.kind {
        ResourceKind::Nodes => ObjectKey::new("", &node(number)),
        kind if !kind.is_namespaced() => ObjectKey::new("", &format!("{}{number:07}", kind.name_prefix())),
        kind => {
            let namespace = namespace(number % settings.namespaces.max(1));
            ObjectKey::new(&namespace, &format!("{}{number:07}", kind.name_prefix()))
        }
    }
}

#[cfg(test)]
mod tests;
