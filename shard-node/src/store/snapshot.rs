//! Reads the collection at one revision, in key order and in chunks. Each chunk takes the lock and checks the
//! window separately, so writers never wait for a whole list.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use weir_core::interest::Interest;
use weir_core::message::{SnapshotChunk, SnapshotRequest, SnapshotStart, Unanswered};
use weir_core::shard_selector::ShardField;
use weir_core::{HashRange, History, Object, ObjectKey, ResourceVersion, Slot};

use super::chain::Chain;
use super::{Held, Store};

/// The most keys scanned per lock acquisition: about 0.1 ms.
pub(super) const MAX_SCANNED: usize = 2_000;
/// The approximate number of objects that a reader requests per chunk.
const CHUNK: f64 = 500.0;
/// The cost of finding a key by its hash and sorting it, relative to scanning one in order.
const SORTED: f64 = 4.0;

// === impl Store ===

impl Store {
    /// A chunk of the snapshot at `request.at`.
    pub fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotChunk, Unanswered> {
        let held = self.held_at(request.history, &request.slots)?;
        held.check(request.at)?;
        let interest = &request.interest;
        if let Some(versions) = held.found(interest, request.from.as_ref()) {
            return Ok(collect(versions, request));
        }
        match &interest.shard {
            Some(shard) if shard.field() == ShardField::Uid && self.is_narrow(held, shard.ranges()) => {
                Ok(held.read_ranges(request, shard.ranges()))
            }
            Some(_) | None => Ok(collect(held.in_order(interest, request.from.as_ref()), request)),
        }
    }

    /// One object as it was at `at`.
    pub fn get(
        &self,
        history: History,
        key: &ObjectKey,
        at: ResourceVersion,
    ) -> Result<Option<Arc<Object>>, Unanswered> {
        let held = self.held_at(history, &self.slots)?;
        held.check(at)?;
        Ok(held.keys.get(key).and_then(|chain| chain.at(at)).cloned())
    }

    /// Whether the ranges hold so few objects that the hash index is faster. The index visits all of them for
    /// every chunk, whereas a scan in key order visits the whole store once.
    fn is_narrow(&self, held: &Held, ranges: &[HashRange]) -> bool {
        let width: u128 = ranges.iter().map(|range| range.end() - u128::from(range.start())).sum();
        let all = HashRange::END / Slot::COUNT as u128 * self.slots.len() as u128;
        let part = width.min(all) as f64 / all as f64;
        let found = part * held.live_objects as f64;
        let chunks = found / CHUNK + 1.0;
        found * chunks * SORTED < held.live_objects as f64
    }
}

// === impl Held ===

impl Held {
    pub(super) fn check(&self, at: ResourceVersion) -> Result<(), Unanswered> {
        let window = self.window();
        if at < window.floor {
            Err(Unanswered::TooOld { floor: window.floor })
        } else if at > window.frontier {
            Err(Unanswered::NotReached { frontier: window.frontier })
        } else {
            Ok(())
        }
    }

    /// Scans the interest's scope in key order, starting at `from`.
    pub(super) fn in_order(
        &self,
        interest: &Interest,
        from: Option<&SnapshotStart>,
    ) -> impl Iterator<Item = (&ObjectKey, &Chain)> {
        let prefix = interest.scope.prefix();
        let keys = self.keys.range::<str, _>(bounds(from, &prefix));
        keys.take_while(move |(key, _)| key.as_str().starts_with(&prefix))
    }

    /// Like `in_order`, but uses a field or label index to skip keys. May yield false positives. `None` if no
    /// index is faster than a scan.
    pub(super) fn found(
        &self,
        interest: &Interest,
        from: Option<&SnapshotStart>,
    ) -> Option<impl Iterator<Item = (&ObjectKey, &Chain)>> {
        let prefix = interest.scope.prefix();
        let (text, is_behind) = match bounds(from, &prefix).0 {
            Bound::Included(text) => (text, false),
            Bound::Excluded(text) => (text, true),
            Bound::Unbounded => ("", false),
        };
        let keys = self.indexes.find(interest, text, self.keys.len())?;
        let passed = is_behind.then(|| text.to_owned());
        let keys = keys.skip_while(move |key| passed.as_deref() == Some(key.as_str()));
        let in_scope = keys.take_while(move |key| key.as_str().starts_with(&prefix));
        Some(in_scope.filter_map(move |key| self.keys.get_key_value(key)))
    }

    /// Reads a chunk through the hash index. The cost depends on the size of the ranges, not of the mirror.
    fn read_ranges(&self, request: &SnapshotRequest, ranges: &[HashRange]) -> SnapshotChunk {
        let prefix = request.interest.scope.prefix();
        let (start, _) = bounds(request.from.as_ref(), &prefix);
        let mut keys = BTreeSet::new();
        for range in ranges {
            keys.extend(
                self.of_range(*range)
                    .filter(|key| is_behind(key, start) && key.as_str().starts_with(&prefix)),
            );
        }
        let versions = keys.iter().filter_map(|key| self.keys.get_key_value(*key));
        collect(versions, request)
    }

    fn of_range(&self, range: HashRange) -> impl Iterator<Item = &ObjectKey> {
        let start = (range.start(), ObjectKey::new("", ""));
        self.by_hash.range(start..).take_while(move |(hash, _)| range.contains(*hash)).map(|(_, key)| key)
    }
}

fn collect<'a>(
    versions: impl Iterator<Item = (&'a ObjectKey, &'a Chain)>,
    request: &SnapshotRequest,
) -> SnapshotChunk {
    // An empty chunk would have no key to continue after.
    let max_objects = request.max_objects.max(1);
    let is_wanted =
        |object: &&Arc<Object>| request.slots.contains(object.slot()) && request.interest.matches(object);
    let mut objects = Vec::new();
    let mut last: Option<&ObjectKey> = None;
    for (scanned, (key, chain)) in versions.enumerate() {
        if scanned == MAX_SCANNED || objects.len() == max_objects {
            return SnapshotChunk { objects, next: last.cloned() };
        }
        last = Some(key);
        objects.extend(chain.at(request.at).filter(is_wanted).cloned());
    }
    SnapshotChunk { objects, next: None }
}

/// The key range from the later of `from` and the scope's first key.
fn bounds<'a>(from: Option<&'a SnapshotStart>, prefix: &'a str) -> (Bound<&'a str>, Bound<&'a str>) {
    let start = match from {
        Some(SnapshotStart::Behind(key)) if key.as_str() >= prefix => Bound::Excluded(key.as_str()),
        Some(SnapshotStart::At(text)) if &**text >= prefix => Bound::Included(&**text),
        Some(_) | None => Bound::Included(prefix),
    };
    (start, Bound::Unbounded)
}

fn is_behind(key: &ObjectKey, start: Bound<&str>) -> bool {
    match start {
        Bound::Included(start) => key.as_str() >= start,
        Bound::Excluded(start) => key.as_str() > start,
        Bound::Unbounded => true,
    }
}
