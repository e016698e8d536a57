//! Counts the objects of a collection upstream, with a list of one object's metadata.

use serde::Deserialize;
use serde::de::IgnoredAny;
use weir_core::mirror::{Format, MirrorSpec, Representation};
use weir_core::{RequestTarget, ResourceVersion};
use weir_upstream::{Connection, Purpose};

use super::request::{self, RequestError};

#[derive(Deserialize)]
struct FirstPage {
    metadata: PageMetadata,
    items: Option<Vec<IgnoredAny>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PageMetadata {
    #[serde(default)]
    r#continue: String,
    remaining_item_count: Option<usize>,
}

/// The number of objects in all namespaces at a revision, or else now. `None` if upstream does not tell.
pub(super) async fn count(
    connection: &Connection,
    spec: &MirrorSpec,
    at: Option<ResourceVersion>,
) -> Result<Option<usize>, RequestError> {
    let list = RequestTarget::collection(&spec.id.resource, None).with_param("limit", 1);
    let path = at.into_iter().fold(list, RequestTarget::with_exact_revision).to_string();
    let accept = Representation::Metadata(Format::Json).accept_list();
    let response = request::get_for(Purpose::Check, connection, &path, &accept).await?;
    let FirstPage { metadata, items } = request::decode_json(&path, response).await?;
    let remaining = metadata.remaining_item_count.or(metadata.r#continue.is_empty().then_some(0));
    Ok(remaining.map(|remaining| remaining.saturating_add(items.unwrap_or_default().len())))
}
