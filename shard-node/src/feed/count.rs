//! Counts the objects of a collection upstream, with a list of one object's metadata.

use serde::Deserialize;
use serde::de::IgnoredAny;
use weir_core::mirror::{Format, Representation};
use weir_core::{GroupVersionResource, RequestTarget, ResourceVersion};
use weir_upstream::{Connection, Purpose};

use super::request::{self, RequestError};

/// The response to a list with `limit=1`.
#[derive(Debug, Deserialize)]
pub struct FirstPage {
    metadata: PageMetadata,
    items: Option<Vec<IgnoredAny>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PageMetadata {
    #[serde(default)]
    r#continue: String,
    remaining_item_count: Option<usize>,
}

impl FirstPage {
    /// The number of objects in the whole list. `None` if upstream does not tell.
    pub fn objects(self) -> Option<usize> {
        let Self { metadata, items } = self;
        let remaining = metadata.remaining_item_count.or(metadata.r#continue.is_empty().then_some(0));
        remaining.map(|remaining| remaining.saturating_add(items.unwrap_or_default().len()))
    }
}

/// The number of objects in all namespaces at a revision, or else now. `None` if upstream does not tell.
pub async fn count(
    connection: &Connection,
    resource: &GroupVersionResource,
    at: Option<ResourceVersion>,
) -> Result<Option<usize>, RequestError> {
    let list = RequestTarget::collection(resource, None).with_param("limit", 1);
    let path = at.into_iter().fold(list, RequestTarget::with_exact_revision).to_string();
    let accept = Representation::Metadata(Format::Json).accept_list();
    let response = request::get_for(Purpose::Check, connection, &path, &accept).await?;
    Ok(request::decode_json::<FirstPage>(&path, response).await?.objects())
}
