//! Decodes JSON lists and objects, keeping only the fields that are verified.

use std::borrow::Cow;

use serde::Deserialize;
use weir_core::{ObjectKey, ResourceVersion};

use super::{DecodeError, DecodedItem, DecodedList, DecodedObject, ParseRevision, revision};
use crate::collection::MANAGER;

#[derive(Deserialize)]
struct RawList<'a, T> {
    #[serde(borrow)]
    metadata: RawListMetadata<'a>,
    #[serde(default = "Option::default")]
    items: Option<Vec<T>>,
    /// A Table has these instead of items.
    #[serde(default = "Option::default")]
    rows: Option<Vec<RawRow<T>>>,
}

#[derive(Deserialize)]
struct RawRow<T> {
    object: T,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawListMetadata<'a> {
    #[serde(borrow, default)]
    resource_version: Cow<'a, str>,
    #[serde(borrow, default, rename = "continue")]
    next: Cow<'a, str>,
}

#[derive(Deserialize)]
pub(super) struct RawItem<'a> {
    #[serde(borrow)]
    metadata: RawMetadata<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawMetadata<'a> {
    #[serde(borrow)]
    name: Cow<'a, str>,
    #[serde(borrow, default)]
    namespace: Cow<'a, str>,
    #[serde(borrow, default)]
    resource_version: Cow<'a, str>,
}

#[derive(Deserialize)]
pub(super) struct RawObject {
    metadata: RawObjectMetadata,
    #[serde(default)]
    spec: RawSpec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawObjectMetadata {
    name: String,
    #[serde(default)]
    namespace: String,
    resource_version: String,
    uid: String,
    #[serde(default)]
    labels: RawLabels,
}

#[derive(Default, Deserialize)]
struct RawLabels {
    #[serde(default)]
    tier: String,
    #[serde(default, rename = "app.kubernetes.io/managed-by")]
    managed_by: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawSpec {
    #[serde(default)]
    node_name: String,
}

pub(super) fn item(raw: &RawItem<'_>, revision: ParseRevision) -> Result<DecodedItem, DecodeError> {
    let RawMetadata { name, namespace, resource_version } = &raw.metadata;
    Ok(DecodedItem { key: ObjectKey::new(namespace, name), rv: revision(resource_version)? })
}

pub(super) fn list(body: &[u8], revision: ParseRevision) -> Result<DecodedList, DecodeError> {
    let RawList { metadata, items, rows } = serde_json::from_slice::<RawList<'_, RawItem<'_>>>(body)?;
    let rows = rows.iter().flatten().map(|row| &row.object);
    let items = items.iter().flatten().chain(rows).map(|raw| item(raw, revision));
    let items = items.collect::<Result<_, DecodeError>>()?;
    Ok(DecodedList { rv: revision(&metadata.resource_version)?, next: metadata.next.into_owned(), items })
}

pub(super) fn objects(body: &[u8]) -> Result<(ResourceVersion, Vec<DecodedObject>), DecodeError> {
    let RawList { metadata, items, .. } = serde_json::from_slice::<RawList<'_, RawObject>>(body)?;
    let items = items.unwrap_or_default().into_iter().map(convert_object).collect::<Result<_, _>>()?;
    Ok((revision(&metadata.resource_version)?, items))
}

pub(super) fn convert_object(raw: RawObject) -> Result<DecodedObject, DecodeError> {
    let RawObject { metadata, spec } = raw;
    let key = ObjectKey::new(&metadata.namespace, &metadata.name);
    let rv = revision(&metadata.resource_version)?;
    let RawObjectMetadata { uid, labels, .. } = metadata;
    let has_own_label = labels.managed_by == MANAGER;
    Ok(DecodedObject { key, rv, uid, node: spec.node_name, tier: labels.tier, has_own_label })
}
