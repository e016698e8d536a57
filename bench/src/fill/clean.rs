//! Deletes the objects of earlier fills. An object counts as one only if it has both a fill's label and a
//! name that a fill gives.

use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use tokio::time::{Instant, sleep};
use weir_core::ObjectKey;

use super::{request_error, send_with_retries};
use crate::client::{ApiRequest, LoadClient, RequestError, media_types};
use crate::collection::{OWN_OBJECTS, PREFIX, ResourceKind, quote};
use crate::decode::DecodedList;
use crate::resources::{self, PASSING_POD, Resource};
use crate::run::{Endpoint, RunError};

const NAMESPACES: &str = "/api/v1/namespaces";
/// The resources in which a fleet creates other objects than a fill does.
const FLEET_RESOURCES: [Resource; 6] = [
    resources::CLUSTER_BINDINGS,
    resources::BINDINGS,
    resources::CLUSTER_ROLES,
    resources::SLICES,
    resources::SIGNING_REQUESTS,
    resources::LEASES,
];
const PAGE_SIZE: usize = 500;
const CONCURRENT_DELETIONS: usize = 32;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for the namespace controller to remove one more namespace.
const NAMESPACE_TIMEOUT: Duration = Duration::from_secs(120);

/// Deletes the filled objects of one resource, and returns their number.
pub async fn clean(endpoint: &Endpoint, kind: ResourceKind) -> Result<usize, RunError> {
    let client = endpoint.writing_client();
    let work = async {
        let mut keys = labelled(endpoint, &client, &kind.collection("")).await?;
        keys.retain(|key| {
            kind.is_own(key) || (key.namespace().starts_with(PREFIX) && key.name().starts_with(PASSING_POD))
        });
        // No kubelet will confirm a graceful termination.
        let paths = keys.iter().map(|key| format!("{}?gracePeriodSeconds=0", kind.object(key)));
        delete_all(&client, paths.collect()).await?;
        Ok(keys.len())
    };
    endpoint.until_stopped(Box::pin(work)).await
}

/// Deletes the namespaces that fills have created, with everything in them. Waits until they are gone, because
/// nothing can be filled into a terminating namespace, and returns their number.
pub async fn clean_namespaces(endpoint: &Endpoint) -> Result<usize, RunError> {
    let client = endpoint.writing_client();
    let work = async {
        let paths = namespace_paths(endpoint, &client).await?;
        let count = paths.len();
        delete_all(&client, paths).await?;
        wait_for_namespaces(endpoint, &client).await?;
        Ok(count)
    };
    endpoint.until_stopped(Box::pin(work)).await
}

impl Endpoint {
    /// Deletes the roles, bindings, certificate requests, endpoint slices and leases of a fleet, and returns
    /// their number. `forbidden` gets each collection that the user may not list, which a fill does not need.
    pub async fn clean_fleet(&self, forbidden: fn(&str)) -> Result<usize, RunError> {
        let client = self.writing_client();
        let work = async {
            let mut paths = Vec::new();
            for resource in FLEET_RESOURCES {
                let keys = match labelled(self, &client, &resource.collection("")).await {
                    Err(RunError::Request { source, .. })
                        if source.status() == Some(StatusCode::FORBIDDEN) =>
                    {
                        forbidden(&resource.collection(""));
                        continue;
                    }
                    keys => keys?,
                };
                paths.extend(keys.iter().filter(|key| is_of_fleet(key)).map(|key| resource.object(key)));
            }
            let count = paths.len();
            delete_all(&client, paths).await?;
            Ok(count)
        };
        self.until_stopped(Box::pin(work)).await
    }
}

fn is_of_fleet(key: &ObjectKey) -> bool {
    if key.namespace() == resources::NODE_LEASE_NAMESPACE {
        return key.name().starts_with(PREFIX);
    }
    key.as_str().starts_with(PREFIX) && !ResourceKind::Leases.is_own(key)
}

async fn wait_for_namespaces(endpoint: &Endpoint, client: &LoadClient) -> Result<(), RunError> {
    let mut fewest = usize::MAX;
    let mut progressed_at = Instant::now();
    loop {
        let left = namespace_paths(endpoint, client).await?.len();
        if left == 0 {
            return Ok(());
        }
        if left < fewest {
            fewest = left;
            progressed_at = Instant::now();
        }
        if progressed_at.elapsed() > NAMESPACE_TIMEOUT {
            return Err(RunError::Unfit(format!(
                "{left} {PREFIX}* namespaces are still terminating: check that a controller manager is running, \
                 and their conditions in `kubectl describe namespace`"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn namespace_paths(endpoint: &Endpoint, client: &LoadClient) -> Result<Vec<String>, RunError> {
    let keys = labelled(endpoint, client, NAMESPACES).await?;
    let is_own = |name: &&str| name.strip_prefix(PREFIX).is_some_and(|number| number.parse::<u32>().is_ok());
    Ok(keys.iter().map(ObjectKey::name).filter(is_own).map(|name| format!("{NAMESPACES}/{name}")).collect())
}

/// The keys of a collection's objects that have a fill's label; none if the resource is not served.
async fn labelled(
    endpoint: &Endpoint,
    client: &LoadClient,
    collection: &str,
) -> Result<Vec<ObjectKey>, RunError> {
    labelled_where(endpoint, client, collection, "").await
}

/// Like [`labelled`], with a field selector, which may be empty.
pub(crate) async fn labelled_where(
    endpoint: &Endpoint,
    client: &LoadClient,
    collection: &str,
    fields: &str,
) -> Result<Vec<ObjectKey>, RunError> {
    let mut first = format!("{collection}?{OWN_OBJECTS}&limit={PAGE_SIZE}");
    if !fields.is_empty() {
        first += &format!("&fieldSelector={}", quote(fields));
    }
    let mut request = ApiRequest { accept: media_types::METADATA, ..ApiRequest::get(first.clone()) };
    let mut keys = Vec::new();
    loop {
        let body = match send_with_retries(client, &request).await {
            Err(RequestError::Refused { status: StatusCode::NOT_FOUND, .. }) => return Ok(keys),
            result => result.map_err(|source| request_error("list the objects to delete", source))?,
        };
        let page = DecodedList::parse(&body).map_err(|source| endpoint.decode_error(collection, source))?;
        keys.extend(page.items.into_iter().map(|item| item.key));
        if page.next.is_empty() {
            return Ok(keys);
        }
        request.path = format!("{first}&continue={}", quote(&page.next));
    }
}

async fn delete_all(client: &LoadClient, paths: Vec<String>) -> Result<(), RunError> {
    let deletions = stream::iter(paths).map(|path| delete(client, path));
    deletions.buffer_unordered(CONCURRENT_DELETIONS).try_collect().await
}

async fn delete(client: &LoadClient, path: String) -> Result<(), RunError> {
    match send_with_retries(client, &ApiRequest::delete(path)).await {
        Ok(_) | Err(RequestError::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(()),
        Err(source) => Err(request_error("delete an object", source)),
    }
}
