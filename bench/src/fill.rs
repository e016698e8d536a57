//! Populates a cluster with realistic objects. A rerun creates the missing objects and completes the half-made
//! ones. [`clean()`] removes them.
//!
//! The workloads change and delete their objects, so an object with a fill's name but without its label is an error.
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
pub(crate) use self::objects::{ObjectBodies, restricted_context};
use crate::client::{ApiRequest, LoadClient, RequestError};
use crate::collection::{MANAGED_BY, MANAGER, PREFIX, ResourceKind};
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
    /// The part of `existed` that lacked its status, and has got it.
    pub completed: usize,
    /// How long it took.
    pub took: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CreateOutcome {
    Created,
    Existed,
    Completed,
}

/// Backoff after a 429 or a quota's conflict, for up to `MAX_ATTEMPTS` attempts.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
const MAX_ATTEMPTS: usize = 30;

/// Typical size of a node with its images and conditions.
pub(crate) const NODE_BYTES: usize = 6_000;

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
    // Neither object is changed, so either may be somebody else's.
    let request = ApiRequest::create("/api/v1/namespaces", objects::namespace(name));
    create_or_get(client, &request, name)
        .await
        .map_err(|source| request_error("create a namespace", source))?;
    if kind == ResourceKind::Pods {
        // Admission rejects pods until their service account exists, and its controller may be late.
        let path = format!("/api/v1/namespaces/{name}/serviceaccounts");
        let request = ApiRequest::create(path, objects::service_account());
        let created = create_or_get(client, &request, objects::SERVICE_ACCOUNT).await;
        created.map_err(|source| request_error("create a service account", source))?;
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
            CreateOutcome::Completed => {
                summary.existed += 1;
                summary.completed += 1;
            }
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
    let is_pending = |pod: &Value| pod["status"]["phase"].as_str().is_none_or(|phase| phase == "Pending");
    let outcome = match create_own(client, &request, key.name()).await? {
        None => CreateOutcome::Created,
        Some(existing) if status.is_some() && is_pending(&existing) => CreateOutcome::Completed,
        Some(_) => return Ok(CreateOutcome::Existed),
    };
    if let Some(status) = status {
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

/// Creates the object `name`, or returns the existing one. Fails if that lacks the generator's label.
pub(crate) async fn create_own(
    client: &LoadClient,
    request: &ApiRequest,
    name: &str,
) -> Result<Option<Value>, RunError> {
    let existing = Box::pin(create_or_get(client, request, name)).await;
    let Some(body) = existing.map_err(|source| request_error("create an object", source))? else {
        return Ok(None);
    };
    let object: Value = serde_json::from_slice(&body).map_err(|error| {
        request_error("create an object", RequestError::Unreadable(Box::new(error.into())))
    })?;
    if object["metadata"]["labels"][MANAGED_BY] != MANAGER {
        return Err(RunError::Unfit(format!(
            "{}/{name} exists without the label {MANAGED_BY}={MANAGER}, and weir bench needs its name; delete it, or \
             use another cluster",
            request.path
        )));
    }
    Ok(Some(object))
}

/// Creates the object `name`, or returns the existing one. A 409 alone does not show that there is one: admission also
/// sends it when its update of a quota conflicts.
async fn create_or_get(
    client: &LoadClient,
    request: &ApiRequest,
    name: &str,
) -> Result<Option<Bytes>, RequestError> {
    let get = ApiRequest::get(format!("{}/{name}", request.path));
    let mut attempts = 1;
    loop {
        let conflict = match send_with_retries(client, request).await {
            Err(error) if error.status() == Some(StatusCode::CONFLICT) => error,
            result => return result.map(|_| None),
        };
        match send_with_retries(client, &get).await {
            Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {}
            result => return result.map(Some),
        }
        if attempts == MAX_ATTEMPTS {
            return Err(conflict);
        }
        attempts += 1;
        // Creations that have conflicted must not come back together.
        tokio::time::sleep(RETRY_BACKOFF.mul_f64(rand::random())).await;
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
