//! Learns the details of upstream's responses that a mirror reproduces: list kind, warnings and bookmark
//! format. They come from a list or, if the feed starts with a watch, from a list that matches no object.

use std::sync::Arc;

use tracing::warn;
use weir_core::mirror::{BookmarkTemplate, MirrorFacts, MirrorSpec};
use weir_core::object::list_reader::ListEnvelope;
use weir_upstream::Connection;

use super::handle::FeedHandle;
use super::list::{ListingError, read_items};
use super::request::{self, RequestError};
use super::verify;

/// Builds the facts from a list's envelope and upstream's own bookmark for this resource.
pub(super) async fn from_list(
    connection: &Connection,
    spec: &MirrorSpec,
    envelope: &ListEnvelope,
    warnings: Vec<Arc<str>>,
) -> Result<MirrorFacts, RequestError> {
    let template = super::watch::end_bookmark(connection, spec).await?;
    // Compose the bookmark if upstream does not support `sendInitialEvents`.
    let bookmark = template.unwrap_or_else(|| BookmarkTemplate::composed(spec));
    if envelope.says_more {
        warn!(resource = %spec.id, "upstream's lists have unknown fields; passing lists through");
    }
    Ok(MirrorFacts {
        list_kind: envelope.kind.as_str().into(),
        warnings,
        lists_say_more: envelope.says_more,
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
    let encoding = spec.id.encoding;
    let path = verify::empty_list(spec).to_string();
    let response = request::get_as(connection, &path, &encoding.accept_list()).await?;
    let warnings = request::warnings(response.headers());
    let skip = |_: &[u8]| Ok::<_, ListingError>(());
    let (_, envelope) = read_items(response.into_body(), encoding.format, None, skip).await?;
    feed.set_facts(from_list(connection, spec, &envelope, warnings).await?);
    Ok(())
}
