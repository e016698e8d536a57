//! Upstream's side of a comparison: reads a metadata-only list in pages and keeps one checksum per slot.

use std::sync::Arc;
use std::time::Duration;

use weir_core::interest::MAX_COMPARED_SCOPE;
use weir_core::mirror::MirrorSpec;
use weir_core::object::ObjectSchema;
use weir_core::{Checksum, RequestTarget, ResourceVersion, Slot, SlotSet};
use weir_upstream::{Connection, Instance, Purpose, Role};

use crate::feed::error::{ReadError, with_timeout};
use crate::feed::freshness::scope::{self, Detail, ScopeEntry};
use crate::feed::list::{ListingError, read_items};
use crate::feed::page_retry::PageRetry;
use crate::feed::request::{self, RequestError};

/// The apiserver's own timeout for a list.
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// The checksum of each slot.
#[derive(Debug)]
pub(super) struct SlotChecksums(Vec<Checksum>);

struct MetadataPage {
    entries: Vec<ScopeEntry>,
    continue_token: Option<String>,
}

/// Lists the whole resource at exactly `revision`.
pub(super) async fn checksums(
    instance: &Arc<Instance>,
    spec: &MirrorSpec,
    revision: ResourceVersion,
) -> Result<SlotChecksums, ReadError> {
    let connection = instance.connect(Role::Feed).await?;
    let mut retry = PageRetry::new(&connection, spec, None);
    let list = RequestTarget::collection(&spec.id.resource, None).with_param("limit", MAX_COMPARED_SCOPE);
    let mut path = list.clone().with_exact_revision(revision).to_string();
    let mut checksums = vec![Checksum::default(); Slot::COUNT];
    loop {
        let page = with_timeout(PAGE_TIMEOUT, read_page(retry.connection(), &path, revision)).await?;
        let Some(page) = retry.check(page).await? else { continue };
        connection.object_counter(spec.id.group_resource()).add_listed(page.entries.len());
        for entry in &page.entries {
            checksums[Slot::of_uid(&entry.uid).index()].insert(&entry.key, &entry.uid, entry.rv);
        }
        let Some(token) = page.continue_token else { return Ok(SlotChecksums(checksums)) };
        path = list.clone().with_param("continue", token).to_string();
    }
}

async fn read_page(
    connection: &Connection,
    path: &str,
    expected: ResourceVersion,
) -> Result<MetadataPage, ListingError> {
    let response = request::get_for(Purpose::Check, connection, path, scope::ACCEPT_METADATA_LIST).await?;
    let format = scope::format_of(response.headers());
    let schema = ObjectSchema::bare();
    let parse = |item: &[u8]| {
        ScopeEntry::read(item, &schema, Detail::Metadata)
            .map_err(|source| ListingError::from(RequestError::Body { path: path.to_owned(), source }))
    };
    let (entries, envelope) = read_items(response.into_body(), format, None, parse).await?;
    if envelope.resource_version != expected {
        return Err(ListingError::Mixed { expected, got: envelope.resource_version });
    }
    Ok(MetadataPage { entries, continue_token: envelope.continue_token })
}

impl SlotChecksums {
    /// The checksum of the objects in these slots.
    pub(super) fn sum(&self, slots: &SlotSet) -> Checksum {
        let slots = (0..=u8::MAX).map(Slot::new).filter(|slot| slots.contains(*slot));
        slots.map(|slot| self.0[slot.index()]).sum()
    }
}
