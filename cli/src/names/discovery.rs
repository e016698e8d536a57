//! Reads all of a cluster's API resources from discovery, in the order in which kubectl prefers them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};
use weir_core::{GroupResource, RequestTarget};
use weir_shard_node::feed::discovery::DescribeError;
use weir_shard_node::feed::request::{RequestError, get_json};
use weir_shard_node::feed_registry::starting::DiscoveryError;
use weir_upstream::{Connection, Instance, Role, SendError, Upstream};

use super::catalog::{ApiResource, Catalog};

/// The timeout for all requests to one instance. An aggregated server that hangs takes this long.
const TIMEOUT: Duration = Duration::from_secs(30);
const CONCURRENT_REQUESTS: usize = 16;

#[derive(Deserialize)]
struct GroupList {
    groups: Vec<Group>,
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
    name: String,
    singular_name: String,
    kind: String,
    short_names: Vec<String>,
    categories: Vec<String>,
    verbs: Option<Vec<String>>,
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
    let GroupList { groups } = get(connection, "/apis", deadline).await.map_err(DescribeError::Request)?;
    let core = get(connection, "/api/v1", deadline).await.map_err(DescribeError::Request)?;
    let mut catalog = Catalog { resources: entries("", "v1", core), missing: Vec::new() };
    let mut requests = Vec::new();
    for Group { name, versions } in &groups {
        for Version { version } in versions {
            requests.push(async move {
                let path = RequestTarget::group(name).with_segment(version).to_string();
                let list = get(connection, &path, deadline).await;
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

async fn get<T: DeserializeOwned>(
    connection: &Connection,
    path: &str,
    deadline: Instant,
) -> Result<T, RequestError> {
    let response = timeout_at(deadline, Box::pin(get_json(connection, path))).await;
    response.map_err(|_| RequestError::Send { path: path.to_owned(), source: SendError::Timeout })?
}

/// The resources of a group version, without subresources.
fn entries(group: &str, version: &str, list: ResourceList) -> Vec<ApiResource> {
    let entry = |resource: Resource| {
        let verbs = resource.verbs.unwrap_or_default();
        let kind = resource.kind.to_lowercase();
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
