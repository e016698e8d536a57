//! Learns the details of upstream's responses that a mirror reproduces: list kind, warnings, bookmark format
//! and a Table's columns. They come from a list or, if the feed starts with a watch, from a list that matches
//! no object.

use std::sync::Arc;

use tracing::warn;
use weir_core::mirror::{BookmarkTemplate, MirrorFacts, MirrorSpec};
use weir_core::object::list_reader::ListEnvelope;
use weir_upstream::Connection;

use super::handle::FeedHandle;
use super::list::{ListingError, read_items};
use super::request::{self, RequestError};
use super::{discovery, verify, watch};

/// Builds the facts from a list's envelope and upstream's own bookmark for this resource.
pub(super) async fn from_list(
    connection: &Connection,
    spec: &MirrorSpec,
    envelope: &ListEnvelope,
    warnings: Vec<Arc<str>>,
) -> Result<MirrorFacts, RequestError> {
    let (template, has_unknown_columns) = if spec.id.representation.has_columns() {
        let table = discovery::empty_table(connection, spec).await?;
        let end_bookmark = watch::end_bookmark_object(connection, spec).await?;
        (table.bookmark_template(end_bookmark.as_deref()), !table.has_known_columns(&spec.id))
    } else {
        (watch::end_bookmark(connection, spec).await?, false)
    };
    // Compose the bookmark if upstream does not support `sendInitialEvents`.
    let bookmark = template.unwrap_or_else(|| BookmarkTemplate::composed(spec));
    if envelope.has_unknown_fields {
        warn!(resource = %spec.id, "upstream's lists have unknown fields; passing lists through");
    }
    if has_unknown_columns {
        warn!(resource = %spec.id, "upstream's Tables have unknown columns; passing them through");
    }
    Ok(MirrorFacts {
        list_kind: envelope.kind.as_str().into(),
        warnings,
        has_unknown_list_fields: envelope.has_unknown_fields || has_unknown_columns,
        bookmark,
    })
}

/// Learns the facts from an empty list if the feed has none, as when it starts with a watch.
pub(super) async fn learn(
    feed: &FeedHandle,
    connection: &Connection,
    spec: &MirrorSpec,
) -> Result<(), ListingError> {
    if feed.facts().borrow().is_some() {
        return Ok(());
    }
    let path = verify::empty_list(spec).to_string();
    let response = request::get_as(connection, &path, &spec.id.accept_list()).await?;
    let warnings = request::warnings(response.headers());
    let skip = |_: &[u8]| Ok::<_, ListingError>(());
    let (_, envelope) = read_items(response.into_body(), spec.id.representation.format(), None, skip).await?;
    feed.set_facts(from_list(connection, spec, &envelope, warnings).await?);
    Ok(())
}
