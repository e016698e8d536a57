//! Discovers a resource from the discovery API and its CustomResourceDefinition: its kind, scope, JSON
//! serializer and selectable fields. Refuses aggregated resources, whose revisions are not upstream's, and
//! resources that weir may not read.

use std::sync::Arc;

use serde::Deserialize;
use weir_core::mirror::{Extent, Format, JsonForm, MirrorSpec};
use weir_core::object::{ObjectSchema, SchemaError};
use weir_core::release::Release;
use weir_core::selector::{CustomFields, FieldTable};
use weir_core::{GroupResource, GroupVersionResource, MirrorId, RequestTarget};
use weir_upstream::Connection;

use super::api_service;
use super::request::{self, RequestError};
use super::verify;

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
    /// Its selectable fields cannot be derived from its objects.
    #[error("{0} selects by fields that its objects don't show")]
    Fields(GroupResource),
    /// Its fields are too many or too deeply nested, or the encoding is not supported.
    #[error("no schema for {id}")]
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
    preferred: Preferred,
}

#[derive(Deserialize)]
struct Preferred {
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
struct Definition {
    #[serde(default)]
    metadata: DefinitionMetadata,
    spec: DefinitionSpec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct DefinitionMetadata {
    uid: String,
    generation: u64,
}

#[derive(Deserialize)]
struct DefinitionSpec {
    versions: Vec<DefinitionVersion>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DefinitionVersion {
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
}

/// The version of a resource that upstream prefers.
pub async fn preferred(
    connection: &Connection,
    wanted: &GroupResource,
) -> Result<GroupVersionResource, DescribeError> {
    if wanted.group.is_empty() {
        return Ok(GroupVersionResource::new("", "v1", &wanted.resource));
    }
    let path = RequestTarget::group(&wanted.group).to_string();
    let group: ApiGroup = found(request::get_json(connection, &path).await)?
        .ok_or_else(|| DescribeError::Unknown(wanted.clone()))?;
    Ok(GroupVersionResource::new(&wanted.group, &group.preferred.version, &wanted.resource))
}

/// Discovers everything that a feed needs to know before it reads a resource.
pub async fn describe(connection: &Connection, id: &MirrorId) -> Result<MirrorSpec, DescribeError> {
    let wanted = &id.resource;
    let named = wanted.group_resource();
    let version_path = RequestTarget::group_version(wanted).to_string();
    let served: Option<ResourceList> = found(request::get_json(connection, &version_path).await)?;
    let resource = served
        .and_then(|served| served.resources.into_iter().find(|resource| *resource.name == *wanted.resource))
        .ok_or_else(|| DescribeError::Unknown(named.clone()))?;
    if !["list", "watch"].iter().all(|verb| resource.verbs.iter().any(|has| has == verb)) {
        return Err(DescribeError::NoWatch(named));
    }
    if api_service::is_aggregated(connection, wanted).await? {
        return Err(DescribeError::Aggregated(named));
    }
    let custom = custom_fields(connection, wanted, resource.namespaced).await?;
    let table =
        FieldTable::of(wanted, custom.as_ref()).ok_or_else(|| DescribeError::Fields(named.clone()))?;
    let schema = ObjectSchema::of(table, id.encoding);
    let schema = schema.map_err(|source| DescribeError::Schema { id: id.clone(), source })?;
    Ok(MirrorSpec {
        id: id.clone(),
        kind: match id.encoding.extent {
            Extent::Whole => resource.kind.into(),
            Extent::Metadata => METADATA_KIND.into(),
        },
        is_namespaced: resource.namespaced,
        form: if custom.is_some() { JsonForm::Custom } else { JsonForm::BuiltIn },
        schema: Arc::new(schema),
    })
}

/// Tries an empty list and watch of the mirror, because upstream may not support the encoding or may forbid
/// either verb. This is separate from [`describe`], which needs no permission to read the resource.
pub async fn try_reading(connection: &Connection, spec: &MirrorSpec) -> Result<(), DescribeError> {
    let encoding = spec.id.encoding;
    let list = verify::empty_list(spec);
    let listed = request::get_as(connection, &list.to_string(), &encoding.accept_list()).await;
    match listed {
        Err(error) if error.code() == Some(406) => {
            return Err(DescribeError::Schema { id: spec.id.clone(), source: SchemaError::NoProtobuf });
        }
        // Every resource supports JSON.
        Err(error) if encoding.format == Format::Json && is_passing(&error) => {}
        listed => drop(listed?),
    }
    let watch = list
        .with_param("watch", true)
        .with_param("resourceVersion", 0)
        .with_param("timeoutSeconds", 1)
        .to_string();
    match request::get_as(connection, &watch, &encoding.accept_watch()).await {
        Err(error) if is_passing(&error) => {}
        watched => drop(watched?),
    }
    Ok(())
}

/// Whether an error status is unrelated to permissions: upstream is overloaded, or is still initializing the
/// watch cache of a new resource.
fn is_passing(error: &RequestError) -> bool {
    error.code().is_some_and(|code| code != 403)
}

/// The release that a connection serves, if upstream reports it. A custom resource's definition counts as part of
/// the release: a new default in its schema changes every object at the same resourceVersion.
pub(super) async fn release(
    connection: &Connection,
    spec: &MirrorSpec,
) -> Result<Option<Release>, RequestError> {
    let VersionInfo { git_version } = match request::get_json(connection, "/version").await {
        Ok(version) => version,
        Err(error) if matches!(error.code(), Some(403 | 404)) => return Ok(None),
        Err(error) => return Err(error),
    };
    let definition = match spec.form {
        JsonForm::BuiltIn => None,
        JsonForm::Custom => edition(connection, &spec.id.resource).await?,
    };
    Ok(Some(Release::named(&format!("{git_version}{}", definition.unwrap_or_default()))))
}

/// Identifies the current definition of a custom resource. `None` for a built-in one.
async fn edition(
    connection: &Connection,
    wanted: &GroupVersionResource,
) -> Result<Option<String>, RequestError> {
    let definition = definition(connection, wanted).await?;
    Ok(definition.map(|Definition { metadata, .. }| format!(" {}/{}", metadata.uid, metadata.generation)))
}

async fn definition(
    connection: &Connection,
    wanted: &GroupVersionResource,
) -> Result<Option<Definition>, RequestError> {
    let path = RequestTarget::from_escaped_path("/apis/apiextensions.k8s.io/v1/customresourcedefinitions")
        .with_segment(&wanted.group_resource().to_string())
        .to_string();
    match request::get_json(connection, &path).await {
        Ok(definition) => Ok(Some(definition)),
        Err(error) if error.code() == Some(404) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The selectable fields of a custom resource; `None` for a built-in one.
async fn custom_fields(
    connection: &Connection,
    wanted: &GroupVersionResource,
    is_namespaced: bool,
) -> Result<Option<CustomFields>, DescribeError> {
    if !wanted.group.contains('.') {
        return Ok(None);
    }
    Ok(definition(connection, wanted).await?.map(|definition| {
        let version = definition.spec.versions.into_iter().find(|version| *version.name == *wanted.version);
        let fields = version.map(|version| version.selectable_fields).unwrap_or_default();
        CustomFields { is_namespaced, json_paths: fields.into_iter().map(|field| field.json_path).collect() }
    }))
}

/// Maps a 404 to `None`.
fn found<T>(answer: Result<T, RequestError>) -> Result<Option<T>, DescribeError> {
    match answer {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.code() == Some(404) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
