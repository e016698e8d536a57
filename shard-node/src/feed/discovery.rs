//! Discovers a resource from the discovery API and its CustomResourceDefinition: its kind, scope, JSON
//! serializer and selectable fields. Refuses aggregated resources, whose revisions are not upstream's, and
//! resources that weir may not read.

use std::sync::Arc;

use serde::Deserialize;
use weir_core::mirror::{Format, JsonForm, MirrorSpec, Representation};
use weir_core::object::{ObjectSchema, SchemaError};
use weir_core::release::Release;
use weir_core::selector::{CustomFields, FieldTable};
use weir_core::table::EmptyTable;
use weir_core::{GroupResource, GroupVersionResource, MirrorId, RequestTarget};
use weir_upstream::Connection;

use super::request::{self, RequestError};
use super::{api_service, verify};

/// The kind of metadata-only objects.
const METADATA_KIND: &str = "PartialObjectMetadata";

/// The reason why a resource cannot be mirrored.
#[derive(Debug, thiserror::Error)]
pub enum DescribeError {
    /// A discovery request failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// Upstream does not serve it.
    #[error("upstream serves no {0}")]
    Unknown(GroupResource),
    /// It does not support list or watch.
    #[error("{0} cannot be listed and watched")]
    NoWatch(GroupResource),
    /// An aggregated API server serves it, so its revisions are not upstream's.
    #[error("{0} is served by an aggregated API server")]
    Aggregated(GroupResource),
    /// Its fields are too many or too deeply nested, or the encoding is not supported.
    #[error("cannot build a schema for {id}")]
    Schema {
        /// The mirror.
        id: MirrorId,
        /// The cause.
        #[source]
        source: SchemaError,
    },
}

#[derive(Deserialize)]
struct ApiGroup {
    #[serde(rename = "preferredVersion")]
    preferred: GroupVersion,
    /// In order of priority.
    #[serde(default)]
    versions: Vec<GroupVersion>,
}

#[derive(Deserialize)]
struct GroupVersion {
    version: String,
}

#[derive(Deserialize)]
struct ResourceList {
    resources: Vec<ApiResource>,
}

#[derive(Deserialize)]
struct ApiResource {
    name: String,
    kind: String,
    namespaced: bool,
    #[serde(default)]
    verbs: Vec<String>,
}

#[derive(Deserialize)]
struct Crd {
    spec: CrdSpec,
}

#[derive(Deserialize)]
pub(super) struct CrdMetadata {
    pub(super) metadata: Definition,
}

/// Identifies the spec of a CustomResourceDefinition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Definition {
    uid: String,
    pub(super) generation: u64,
}

#[derive(Deserialize)]
struct CrdSpec {
    versions: Vec<CrdVersion>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CrdVersion {
    name: String,
    #[serde(default)]
    selectable_fields: Vec<SelectableField>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SelectableField {
    json_path: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VersionInfo {
    git_version: String,
    emulation_major: Option<String>,
    emulation_minor: Option<String>,
}

impl VersionInfo {
    /// The release's name. It includes an emulated version that is not the binary's own, since that has other defaults.
    fn name(self) -> String {
        let (Some(major), Some(minor)) = (self.emulation_major, self.emulation_minor) else {
            return self.git_version;
        };
        if self.git_version.starts_with(&format!("v{major}.{minor}.")) {
            return self.git_version;
        }
        format!("{} as {major}.{minor}", self.git_version)
    }
}

/// The version of a resource that upstream prefers: the group's preferred version, or else the first one that
/// has the resource.
pub(crate) async fn preferred(
    connection: &Connection,
    resource: &GroupResource,
) -> Result<GroupVersionResource, DescribeError> {
    if resource.group.is_empty() {
        return Ok(GroupVersionResource::new("", "v1", &resource.resource));
    }
    let path = RequestTarget::group(&resource.group).to_string();
    let group: ApiGroup = request::ignore_not_found(request::get_json(connection, &path).await)?
        .ok_or_else(|| DescribeError::Unknown(resource.clone()))?;
    let others = group.versions.iter().filter(|other| other.version != group.preferred.version);
    let candidates: Vec<_> = std::iter::once(&group.preferred)
        .chain(others)
        .map(|served| GroupVersionResource::new(&resource.group, &served.version, &resource.resource))
        .collect();
    for candidate in candidates {
        if find_resource(connection, &candidate).await?.is_some() {
            return Ok(candidate);
        }
    }
    Err(DescribeError::Unknown(resource.clone()))
}

/// The resource's entry in the discovery document of its version.
async fn find_resource(
    connection: &Connection,
    resource: &GroupVersionResource,
) -> Result<Option<ApiResource>, RequestError> {
    let path = RequestTarget::group_version(resource).to_string();
    let served: Option<ResourceList> = request::ignore_not_found(request::get_json(connection, &path).await)?;
    Ok(served.and_then(|served| served.resources.into_iter().find(|found| *found.name == *resource.resource)))
}

/// Discovers everything that a feed needs to know before it reads a resource.
pub(crate) async fn describe(connection: &Connection, id: &MirrorId) -> Result<MirrorSpec, DescribeError> {
    let resource = &id.resource;
    let group_resource = resource.group_resource();
    let api_resource = find_resource(connection, resource)
        .await?
        .ok_or_else(|| DescribeError::Unknown(group_resource.clone()))?;
    if !["list", "watch"].iter().all(|verb| api_resource.verbs.iter().any(|supported| supported == verb)) {
        return Err(DescribeError::NoWatch(group_resource));
    }
    if api_service::is_aggregated(connection, resource).await? {
        return Err(DescribeError::Aggregated(group_resource));
    }
    let custom = custom_fields(connection, resource, api_resource.namespaced).await?;
    let table = FieldTable::of(resource, custom.as_ref());
    let schema = ObjectSchema::of(table, id.representation);
    let schema = schema.map_err(|source| DescribeError::Schema { id: id.clone(), source })?;
    Ok(MirrorSpec {
        id: id.clone(),
        kind: match id.representation {
            Representation::Objects(_) => api_resource.kind.into(),
            Representation::Metadata(_) | Representation::Table => METADATA_KIND.into(),
        },
        is_namespaced: api_resource.namespaced,
        form: if custom.is_some() { JsonForm::Custom } else { JsonForm::BuiltIn },
        schema: Arc::new(schema),
    })
}

/// Tries an empty list and watch of the mirror, because upstream may not support the encoding or may forbid
/// either verb. This is separate from [`describe`], which needs no permission to read the resource.
pub(crate) async fn try_reading(connection: &Connection, spec: &MirrorSpec) -> Result<(), DescribeError> {
    let id = &spec.id;
    let list = verify::empty_list(spec);
    let is_encoded = match id.representation.has_columns() {
        true => empty_table(connection, spec).await.map(|table| table.has_known_columns(id)),
        false => request::get_as(connection, &list.to_string(), &id.accept_list()).await.map(|_| true),
    };
    let not_encoded = || DescribeError::Schema { id: id.clone(), source: SchemaError::NoProtobuf };
    match is_encoded {
        Ok(true) => {}
        Ok(false) => return Err(not_encoded()),
        Err(error) if error.code() == Some(406) => return Err(not_encoded()),
        // Every resource supports JSON.
        Err(error) if id.representation.format() == Format::Json && is_transient(&error) => {}
        Err(error) => return Err(error.into()),
    }
    let watch = list
        .with_param("watch", true)
        .with_param("resourceVersion", 0)
        .with_param("timeoutSeconds", 1)
        .to_string();
    match request::get_as(connection, &watch, &id.accept_watch()).await {
        Err(error) if is_transient(&error) => {}
        response => drop(response?),
    }
    Ok(())
}

/// Lists no object as a Table, which shows the columns.
pub(super) async fn empty_table(
    connection: &Connection,
    spec: &MirrorSpec,
) -> Result<EmptyTable, RequestError> {
    let path = verify::empty_list(spec).to_string();
    request::decode_json(&path, request::get_as(connection, &path, &spec.id.accept_list()).await?).await
}

/// Whether an error status is unrelated to permissions: upstream is overloaded, or is still initializing the
/// watch cache of a new resource.
fn is_transient(error: &RequestError) -> bool {
    error.code().is_some_and(|code| code != 403)
}

/// The release that a connection serves, if upstream reports it. A custom resource's definition counts as
/// part of the release: a new default in its schema changes every object at the same resourceVersion.
pub(super) async fn release(
    connection: &Connection,
    spec: &MirrorSpec,
) -> Result<Option<Release>, RequestError> {
    let version = match request::get_json(connection, "/version").await {
        Ok(version) => VersionInfo::name(version),
        Err(error) if matches!(error.code(), Some(403 | 404)) => return Ok(None),
        Err(error) => return Err(error),
    };
    let crd = match spec.form {
        JsonForm::BuiltIn => None,
        JsonForm::Custom => definition(connection, spec).await?,
    };
    let generation = crd.map(|Definition { uid, generation }| format!(" {uid}/{generation}"));
    Ok(Some(Release::named(&format!("{version}{}", generation.unwrap_or_default()))))
}

/// The definition that etcd has now; `None` if there is none.
pub(super) async fn definition(
    connection: &Connection,
    spec: &MirrorSpec,
) -> Result<Option<Definition>, RequestError> {
    let path = crd_path(&spec.id.resource);
    let response = request::get_as(connection, &path, request::ACCEPT_METADATA).await;
    let Some(response) = request::ignore_not_found(response)? else { return Ok(None) };
    Ok(Some(request::decode_json::<CrdMetadata>(&path, response).await?.metadata))
}

/// The path of the collection of CustomResourceDefinitions.
pub(super) const DEFINITIONS_PATH: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

fn crd_path(resource: &GroupVersionResource) -> String {
    RequestTarget::from_escaped_path(DEFINITIONS_PATH)
        .with_segment(&resource.group_resource().to_string())
        .to_string()
}

/// The selectable fields of a custom resource; `None` for a built-in one.
async fn custom_fields(
    connection: &Connection,
    resource: &GroupVersionResource,
    is_namespaced: bool,
) -> Result<Option<CustomFields>, DescribeError> {
    if !resource.group.contains('.') {
        return Ok(None);
    }
    let crd = request::ignore_not_found(request::get_json(connection, &crd_path(resource)).await)?;
    Ok(crd.map(|crd: Crd| {
        let version = crd.spec.versions.into_iter().find(|version| *version.name == *resource.version);
        let fields = version.map_or_default(|version| version.selectable_fields);
        CustomFields { is_namespaced, json_paths: fields.into_iter().map(|field| field.json_path).collect() }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_emulated_version_is_another_release() {
        let name = |json: &str| serde_json::from_str::<VersionInfo>(json).unwrap().name();
        let emulating = |minor: u32| {
            name(&format!(r#"{{"gitVersion":"v1.37.2","emulationMajor":"1","emulationMinor":"{minor}"}}"#))
        };
        assert_ne!(emulating(36), emulating(37));
        // Shard nodes compare this name, so it is part of the protocol.
        assert_eq!(emulating(37), "v1.37.2");
        assert_eq!(name(r#"{"gitVersion":"v1.31.4"}"#), "v1.31.4");
    }
}
