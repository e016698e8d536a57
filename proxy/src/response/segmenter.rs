//! Cuts a sequence of objects into the segments that are compressed once for all responses.
//!
//! A segment ends after an object whose hash is lower than those of all its neighbors. So responses that have a run of
//! objects in common cut it alike, whatever their selector, page or shards, and a change usually spoils one segment.
//! A fixed threshold for the hash would give uneven segments, and most changes would hit a large one.
//!
//! Go's clients ask for gzip, which costs more than the rest of a list's delivery. Two lists seldom have the
//! same revision, but they have nearly the same objects. Sharing whole bodies would help only the clients
//! that ask at the same revision with the same selector. Compressing each object alone would lose most of the
//! gain, which lies in what neighbors have in common.
//!
//! Each segment is compressed alone, and cached under a key that covers the objects' bytes. A proxy first
//! asks the shard nodes for entries, which give each object's key and digest without its content. It then
//! fetches objects only for the segments that are not in its cache. Tables and indented JSON are compressed
//! for each client.

use std::collections::VecDeque;

use crate::shards::item::Item;

/// The distance up to which objects are neighbors. It is a segment's least size and half of its mean size, which is
/// 14 pods of 7 KB. Smaller segments compress worse, and a change spoils more of larger ones.
const NEIGHBOR_BYTES: u64 = 48 << 10;
/// The size at which a segment ends in any case.
const MAX_BYTES: u64 = 256 << 10;

/// The objects that have been read, but not yet taken as a segment.
#[derive(Debug, Default)]
pub(super) struct Segmenter {
    pending: VecDeque<Pending>,
    /// The bytes of all objects that have been taken, and of all that have been added.
    taken: u64,
    added: u64,
    has_ended: bool,
}

#[derive(Debug)]
struct Pending {
    object: Item,
    /// The low bits of the uid's hash, since a shard selector fixes the high ones.
    hash: u32,
    /// The position of the object's end in the sequence, in bytes.
    end: u64,
}

impl Segmenter {
    /// Adds the next batch. An empty one ends the sequence.
    pub(super) fn push(&mut self, batch: Vec<Item>) {
        self.has_ended = batch.is_empty();
        self.pending.extend(batch.into_iter().map(|object| {
            self.added += object.length() as u64;
            Pending { hash: object.uid_hash() as u32, end: self.added, object }
        }));
    }

    /// The next segment, which is empty at the end. `None` if it needs another batch.
    pub(super) fn take(&mut self) -> Option<Vec<Item>> {
        let with_all_neighbors =
            self.pending.partition_point(|one| self.has_ended || one.end + NEIGHBOR_BYTES <= self.added);
        let last = (0..with_all_neighbors).find(|index| self.ends_segment(*index));
        let count = last.map(|last| last + 1).or(self.has_ended.then_some(self.pending.len()))?;
        self.taken = last.map_or(self.added, |last| self.pending[last].end);
        Some(self.pending.drain(..count).map(|one| one.object).collect())
    }

    fn ends_segment(&self, index: usize) -> bool {
        let Pending { hash, end, .. } = self.pending[index];
        let is_neighbor = |other: &&Pending| other.end.abs_diff(end) <= NEIGHBOR_BYTES;
        match end - self.taken {
            ..=NEIGHBOR_BYTES => false,
            MAX_BYTES.. => true,
            _ => {
                let before = self.pending.range(..index).rev().take_while(is_neighbor);
                let after = self.pending.range(index + 1..).take_while(is_neighbor);
                before.chain(after).all(|other| other.hash > hash)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use weir_core::Object;
    use weir_core::object::ObjectSchema;

    use super::*;
    use crate::shards::item::items_of;

    fn objects(uid: impl Fn(usize) -> String) -> Vec<Arc<Object>> {
        let padding = "x".repeat(7_000);
        let object = |number| {
            let metadata = format!(r#"{{"name":"{number}","uid":"{}","resourceVersion":"7"}}"#, uid(number));
            let json = format!(r#"{{"metadata":{metadata},"x":"{padding}"}}"#);
            Arc::new(Object::parse(json.as_bytes(), &ObjectSchema::bare()).unwrap())
        };
        (0..1_000).map(object).collect()
    }

    /// The names in each segment.
    fn cut(objects: &[Arc<Object>], batch: usize) -> Vec<Vec<String>> {
        let mut batches = objects.chunks(batch);
        let mut segmenter = Segmenter::default();
        let mut segments = Vec::new();
        loop {
            match segmenter.take() {
                None => segmenter.push(items_of(batches.next().unwrap_or_default().to_vec())),
                Some(segment) if segment.is_empty() => return segments,
                Some(segment) => segments.push(segment.iter().map(|one| one.key().name().into()).collect()),
            }
        }
    }

    #[test]
    fn cuts_depend_on_neither_the_batches_nor_the_start() {
        let objects = objects(|number| format!("{number:08}-5f3c-4b1e-9a77-0c2d4e6f8a1b"));
        let whole = cut(&objects, 1_000);
        assert!((50..125).contains(&whole.len()), "{} segments", whole.len());
        assert_eq!(whole.concat(), (0..1_000).map(|number| number.to_string()).collect::<Vec<_>>());
        assert_eq!(cut(&objects, 3), whole);
        let own = cut(&objects[333..], 18).into_iter().filter(|segment| !whole.contains(segment)).count();
        assert!(own <= 3, "{own} segments of a later page differ");
    }

    #[test]
    fn a_segment_is_bounded_whatever_the_uids() {
        let objects = objects(|_| "u".into());
        let bytes = |segment: &Vec<String>| (segment.len() as u64 - 1) * 7_000;
        for count in 950..=1_000 {
            assert!(cut(&objects[..count], 18).iter().all(|segment| bytes(segment) < MAX_BYTES), "{count}");
        }
    }

    #[test]
    fn a_change_spoils_little_more_than_a_segment_of_the_mean_size() {
        let objects = objects(|number| format!("{number:08}-5f3c-4b1e-9a77-0c2d4e6f8a1b"));
        let whole = cut(&objects, 18);
        let mean = 1_000.0 / whole.len() as f64;
        let by_update = whole.iter().map(|segment| segment.len().pow(2)).sum::<usize>() as f64 / 1_000.0;
        assert!(by_update < 1.3 * mean, "an update spoils {by_update} objects, the mean is {mean}");
        let spoiled = (0..1_000).step_by(10).flat_map(|deleted| {
            let rest = cut(&[&objects[..deleted], &objects[deleted + 1..]].concat(), 18);
            rest.into_iter().filter(|segment| !whole.contains(segment)).flatten()
        });
        let by_deletion = spoiled.count() as f64 / 100.0;
        assert!(by_deletion < 1.5 * mean, "a deletion spoils {by_deletion} objects, the mean is {mean}");
    }
}
