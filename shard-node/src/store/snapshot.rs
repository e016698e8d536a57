//! Reads the collection at one revision, in key order and in chunks. Each chunk takes the lock and checks the
//! window separately, so writers never wait for a whole list.

use std::collections::BTreeSet;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use weir_core::interest::Interest;
use weir_core::message::{ShardReadError, SnapshotChunk, SnapshotRequest, SnapshotStart};
use weir_core::{HashRange, History, Object, ObjectKey, ResourceVersion, Slot, SlotSet};

use super::chain::VersionChain;
use super::{Store, StoreContent};

/// The most keys scanned per lock acquisition: about 0.1 ms.
pub(super) const MAX_SCANNED: usize = 2_000;
/// The approximate number of objects that a reader requests per chunk.
const TYPICAL_CHUNK_OBJECTS: f64 = 500.0;
/// The cost of finding a key by its hash and sorting it, relative to scanning one in order.
const SORT_COST: f64 = 4.0;

impl Store {
    /// A chunk of the snapshot at `request.at`.
    pub fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotChunk, ShardReadError> {
        let content = self.content_for(request.history, &request.slots)?;
        content.check_in_window(request.at)?;
        let interest = &request.interest;
        if self.selects_whole_scope(interest, &request.slots) {
            return Ok(read_matching(content.scan_scope(interest, request.from.as_ref()), request, |_| true));
        }
        if let Some(versions) = content.scan_index(interest, request.from.as_ref()) {
            return Ok(read_chunk(versions, request));
        }
        match &interest.shard {
            Some(shard) if shard.is_by_own_uid() && self.is_narrow(content, shard.ranges()) => {
                Ok(content.read_ranges(request, shard.ranges()))
            }
            Some(_) | None => Ok(read_chunk(content.scan_scope(interest, request.from.as_ref()), request)),
        }
    }

    /// One object as it was at `at`.
    pub(crate) fn get(
        &self,
        history: History,
        key: &ObjectKey,
        at: ResourceVersion,
    ) -> Result<Option<Arc<Object>>, ShardReadError> {
        let content = self.content_for(history, &self.slots)?;
        content.check_in_window(at)?;
        Ok(content.keys.get(key).and_then(|chain| chain.at(at)).cloned())
    }

    /// Whether a read matches every object that a scan of its scope yields.
    pub(super) fn selects_whole_scope(&self, interest: &Interest, slots: &SlotSet) -> bool {
        interest.has_no_selector() && interest.scope.name.is_none() && slots.covers(&self.slots)
    }

    /// Whether the ranges hold so few objects that the hash index is faster. The index visits all of them for
    /// every chunk, whereas a scan in key order visits the whole store once.
    fn is_narrow(&self, content: &StoreContent, ranges: &[HashRange]) -> bool {
        let width: u128 = ranges.iter().map(|range| range.end() - u128::from(range.start())).sum();
        let store_width = HashRange::END / Slot::COUNT as u128 * self.slots.len() as u128;
        let fraction = width.min(store_width) as f64 / store_width as f64;
        let matching = fraction * content.live_objects as f64;
        let chunks = matching / TYPICAL_CHUNK_OBJECTS + 1.0;
        matching * chunks * SORT_COST < content.live_objects as f64
    }
}

impl StoreContent {
    pub(super) fn check_in_window(&self, at: ResourceVersion) -> Result<(), ShardReadError> {
        let window = self.window();
        if at < window.floor {
            Err(ShardReadError::TooOld { floor: window.floor })
        } else if at > window.frontier {
            Err(ShardReadError::NotReached { frontier: window.frontier })
        } else {
            Ok(())
        }
    }

    /// Scans the interest's scope in key order, starting at `from`.
    pub(super) fn scan_scope(
        &self,
        interest: &Interest,
        from: Option<&SnapshotStart>,
    ) -> impl Iterator<Item = (&ObjectKey, &VersionChain)> {
        let prefix = self.prefix(interest);
        let start = bounds(from, &prefix).0;
        // The first string after a namespace's keys or after one key. Comparing each key would miss the CPU's cache.
        let end = match prefix.strip_suffix('/') {
            Some(namespace) => [namespace, "0"].concat(),
            None if prefix.is_empty() => return self.keys.range::<str, _>((start, Bound::Unbounded)),
            None => [&prefix, "\0"].concat(),
        };
        // `range` panics if its start is after its end.
        let start = match start {
            Bound::Included(key) | Bound::Excluded(key) if *key >= *end => Bound::Included(&*end),
            start => start,
        };
        self.keys.range::<str, _>((start, Bound::Excluded(&*end)))
    }

    /// Like `scan_scope`, but uses a field or label index to skip keys. May yield false positives. `None` if no
    /// index is faster than a scan.
    pub(super) fn scan_index(
        &self,
        interest: &Interest,
        from: Option<&SnapshotStart>,
    ) -> Option<impl Iterator<Item = (&ObjectKey, &VersionChain)>> {
        let prefix = self.prefix(interest);
        let (start, is_exclusive) = match bounds(from, &prefix).0 {
            Bound::Included(start) => (start, false),
            Bound::Excluded(start) => (start, true),
            Bound::Unbounded => ("", false),
        };
        let keys = self.indexes.find(interest, start, self.keys.len())?;
        let excluded = is_exclusive.then(|| start.to_owned());
        let keys = keys.skip_while(move |key| excluded.as_deref() == Some(key.as_str()));
        let in_scope = keys.take_while(move |key| has_prefix(key.as_str(), &prefix));
        Some(in_scope.filter_map(move |key| self.keys.get_key_value(key)))
    }

    /// Reads a chunk through the hash index. The cost depends on the size of the ranges, not of the mirror.
    fn read_ranges(&self, request: &SnapshotRequest, ranges: &[HashRange]) -> SnapshotChunk {
        let prefix = self.prefix(&request.interest);
        let remaining = bounds(request.from.as_ref(), &prefix);
        let is_wanted = |key: &str| RangeBounds::<str>::contains(&remaining, key) && has_prefix(key, &prefix);
        let mut keys = BTreeSet::new();
        for range in ranges {
            keys.extend(self.keys_in_range(*range).filter(|key| is_wanted(key.as_str())));
        }
        let versions = keys.iter().filter_map(|key| self.keys.get_key_value(*key));
        read_chunk(versions, request)
    }

    fn prefix(&self, interest: &Interest) -> String {
        interest.scope.key_prefix(self.keys.keys().next())
    }

    fn keys_in_range(&self, range: HashRange) -> impl Iterator<Item = &ObjectKey> {
        let start = (range.start(), ObjectKey::new("", ""));
        self.by_hash.range(start..).take_while(move |(hash, _)| range.contains(*hash)).map(|(_, key)| key)
    }
}

fn read_chunk<'a>(
    versions: impl Iterator<Item = (&'a ObjectKey, &'a VersionChain)>,
    request: &SnapshotRequest,
) -> SnapshotChunk {
    read_matching(versions, request, |object| {
        request.slots.contains(object.slot()) && request.interest.matches(object)
    })
}

fn read_matching<'a>(
    versions: impl Iterator<Item = (&'a ObjectKey, &'a VersionChain)>,
    request: &SnapshotRequest,
    is_match: impl Fn(&Object) -> bool,
) -> SnapshotChunk {
    // An empty chunk would have no key to continue after.
    let max_objects = request.max_objects.max(1);
    let mut objects = Vec::new();
    let mut last: Option<&ObjectKey> = None;
    let mut next = None;
    for (scanned, (key, chain)) in versions.enumerate() {
        if scanned == MAX_SCANNED || objects.len() == max_objects {
            next = last.cloned();
            break;
        }
        last = Some(key);
        objects.extend(chain.at(request.at).filter(|object| is_match(object)).cloned());
    }
    SnapshotChunk { objects, next }
}

/// An empty `String` points to no mapped page, which makes a vectorized `memcmp` slow even for zero bytes.
fn has_prefix(key: &str, prefix: &str) -> bool {
    prefix.is_empty() || key.starts_with(prefix)
}

/// The key range from the later of `from` and the scope's first key.
fn bounds<'a>(from: Option<&'a SnapshotStart>, prefix: &'a str) -> (Bound<&'a str>, Bound<&'a str>) {
    let start = match from {
        Some(SnapshotStart::Behind(key)) if key.as_str() >= prefix => Bound::Excluded(key.as_str()),
        Some(SnapshotStart::At(start)) if &**start >= prefix => Bound::Included(&**start),
        Some(_) | None => Bound::Included(prefix),
    };
    (start, Bound::Unbounded)
}
