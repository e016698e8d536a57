//! Counts objects at a revision. The total, which lists need most often, takes no scan: the store maintains
//! it with every change, and undoes the later changes for an older revision.

use weir_core::message::{ChangeKind, CountRequest, ObjectCount, ShardReadError, list_item_bytes};
use weir_core::{Object, ObjectKey, ResourceVersion};

use super::chain::VersionChain;
use super::snapshot::MAX_SCANNED;
use super::{Store, StoreContent};

impl Store {
    /// Counts matching objects, scanning a bounded number of keys. Also returns the key to continue after, or
    /// `None` at the end.
    pub fn count(&self, request: &CountRequest) -> Result<(ObjectCount, Option<ObjectKey>), ShardReadError> {
        let CountRequest { history, interest, slots, at, from, at_most: _ } = request;
        let content = self.content_for(*history, slots)?;
        content.check_in_window(*at)?;
        if from.is_none()
            && interest.is_everything()
            && *slots == self.slots
            && let Some(counted) = content.total(*at)
        {
            return Ok((counted, None));
        }
        let is_whole = self.selects_whole_scope(interest, slots);
        let is_match =
            |object: &Object| is_whole || slots.contains(object.slot()) && interest.matches(object);
        Ok(match content.scan_index(interest, from.as_ref()) {
            Some(versions) => count_matching(versions, request, is_match),
            None => count_matching(content.scan_scope(interest, from.as_ref()), request, is_match),
        })
    }
}

impl StoreContent {
    /// The total at revision `at`; `None` if there are too many later changes to undo.
    fn total(&self, at: ResourceVersion) -> Option<ObjectCount> {
        let mut counted = ObjectCount { objects: self.live_objects, list_bytes: self.list_bytes };
        let later = self.log.after(at);
        if later.len() > MAX_SCANNED {
            return None;
        }
        // Undo the newest first, so that each intermediate total is a real one and cannot underflow.
        for entry in later.rev() {
            if let Some(previous) = &entry.previous {
                counted.add(previous);
            }
            if entry.change.kind == ChangeKind::Put {
                counted.objects -= 1;
                counted.list_bytes -= list_item_bytes(&entry.change.object);
            }
        }
        Some(counted)
    }
}

fn count_matching<'a>(
    versions: impl Iterator<Item = (&'a ObjectKey, &'a VersionChain)>,
    request: &CountRequest,
    is_match: impl Fn(&Object) -> bool,
) -> (ObjectCount, Option<ObjectKey>) {
    let CountRequest { at, at_most, .. } = request;
    let mut last: Option<&ObjectKey> = None;
    let mut counted = ObjectCount::default();
    for (scanned, (key, chain)) in versions.enumerate() {
        if scanned == MAX_SCANNED || counted.objects >= *at_most {
            return (counted, last.cloned());
        }
        last = Some(key);
        if let Some(object) = chain.at(*at).filter(|object| is_match(object)) {
            counted.add(object);
        }
    }
    (counted, None)
}
