//! Reads all of a cluster's API resources from discovery, in the order in which kubectl prefers them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, Limited};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};
use weir_core::{GroupResource, RequestTarget};
use weir_shard_node::{DescribeError, DiscoveryError, RequestError, get_as};
use weir_upstream::{Connection, Instance, Role, SendError, Upstream};

use super::catalog::{ApiResource, Catalog};

/// The timeout for all requests to one instance. Without aggregated discovery, a server that hangs takes this long.
const TIMEOUT: Duration = Duration::from_secs(30);
const CONCURRENT_REQUESTS: usize = 16;
/// The apiserver answers the first type from its own copy, so no slow aggregated server delays it.
const AGGREGATED: &str =
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";
const JSON: &str = "application/json";
/// A resource takes under 1 KiB of a response.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// The response for `/apis`, which has one of the two fields.
#[derive(Deserialize)]
struct GroupList {
    groups: Option<Vec<Group>>,
    items: Option<Vec<AggregatedGroup>>,
}

#[derive(Deserialize)]
struct AggregatedGroup {
    metadata: GroupMetadata,
    /// In order of priority.
    #[serde(default)]
    versions: Vec<AggregatedVersion>,
}

#[derive(Deserialize)]
struct GroupMetadata {
    name: String,
}

#[derive(Deserialize)]
struct AggregatedVersion {
    version: String,
    resources: Option<Vec<Resource>>,
    freshness: Option<String>,
}

#[derive(Deserialize)]
struct Group {
    name: String,
    /// In order of priority.
    versions: Vec<Version>,
}

#[derive(Deserialize)]
struct Version {
    version: String,
}

#[derive(Deserialize)]
struct ResourceList {
    resources: Option<Vec<Resource>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Resource {
    #[serde(alias = "resource")]
    name: String,
    #[serde(alias = "singularResource")]
    singular_name: String,
    kind: String,
    response_kind: Option<ResponseKind>,
    short_names: Vec<String>,
    categories: Vec<String>,
    verbs: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ResponseKind {
    kind: String,
}

/// Reads the catalog of the first instance that responds.
pub(super) async fn catalog(upstream: &Upstream) -> Result<Catalog, DiscoveryError> {
    let mut last_error = DiscoveryError::NoInstance;
    for instance in upstream.instances().iter() {
        match Box::pin(read(instance)).await {
            Ok(catalog) => return Ok(catalog),
            Err(error) if !last_error.is_forbidden() => last_error = error,
            Err(_) => {}
        }
    }
    Err(last_error)
}

/// As in kubectl, a group version that fails is left out: often an aggregated server is down.
async fn read(instance: &Arc<Instance>) -> Result<Catalog, DiscoveryError> {
    let connection = &instance.connect(Role::Feed).await?;
    let deadline = Instant::now() + TIMEOUT;
    let GroupList { groups, items } =
        get(connection, "/apis", AGGREGATED, deadline).await.map_err(DescribeError::Request)?;
    let core = get(connection, "/api/v1", JSON, deadline).await.map_err(DescribeError::Request)?;
    let mut catalog = Catalog { resources: entries("", "v1", core), missing: Vec::new() };
    add_aggregated(&mut catalog, items.unwrap_or_default());
    let groups = groups.unwrap_or_default();
    let mut requests = Vec::new();
    for Group { name, versions } in &groups {
        for Version { version } in versions {
            requests.push(async move {
                let path = RequestTarget::group(name).with_segment(version).to_string();
                let list = get(connection, &path, JSON, deadline).await;
                list.map(|list| entries(name, version, list)).map_err(|_| format!("{name}/{version}"))
            });
        }
    }
    let results: Vec<_> = stream::iter(requests).buffered(CONCURRENT_REQUESTS).collect().await;
    for result in results {
        match result {
            Ok(resources) => catalog.resources.extend(resources),
            Err(group_version) => catalog.missing.push(group_version),
        }
    }
    Ok(catalog)
}

/// A stale version keeps the resources that the apiserver last saw, if any.
fn add_aggregated(catalog: &mut Catalog, groups: Vec<AggregatedGroup>) {
    for AggregatedGroup { metadata: GroupMetadata { name }, versions } in groups {
        for AggregatedVersion { version, resources, freshness } in versions {
            if freshness.as_deref() == Some("Stale") {
                catalog.missing.push(format!("{name}/{version}"));
            }
            catalog.resources.extend(entries(&name, &version, ResourceList { resources }));
        }
    }
}

async fn get<T: DeserializeOwned>(
    connection: &Connection,
    path: &str,
    accept: &str,
    deadline: Instant,
) -> Result<T, RequestError> {
    let read = async {
        let response = get_as(connection, path, accept).await?;
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(|source| RequestError::Body { path: path.to_owned(), source })?.to_bytes();
        serde_json::from_slice(&body).map_err(|source| RequestError::Json { path: path.to_owned(), source })
    };
    let response = timeout_at(deadline, Box::pin(read)).await;
    response.map_err(|_| RequestError::Send { path: path.to_owned(), source: SendError::Timeout })?
}

/// The resources of a group version, without subresources.
fn entries(group: &str, version: &str, list: ResourceList) -> Vec<ApiResource> {
    let entry = |resource: Resource| {
        let verbs = resource.verbs.unwrap_or_default();
        let kind = resource.response_kind.map_or(resource.kind, |response| response.kind).to_lowercase();
        let singular = Some(resource.singular_name).filter(|singular| !singular.is_empty());
        ApiResource {
            resource: GroupResource { group: group.into(), resource: resource.name.into() },
            version: Some(version.to_owned()),
            singular: singular.unwrap_or_else(|| kind.clone()),
            kind,
            short_names: resource.short_names,
            categories: resource.categories,
            can_watch: ["list", "watch"].iter().all(|verb| verbs.iter().any(|own| own == verb)),
        }
    };
    let resources = list.resources.into_iter().flatten();
    resources.filter(|resource| !resource.name.contains('/')).map(entry).collect()
}
