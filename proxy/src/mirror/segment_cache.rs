//! The compressed segments of lists, which all responses share. They are evicted first under memory pressure,
//! because they can be rebuilt. An evicted segment stays in memory until its readers finish.
//!
//! A segment is recognized by the fingerprints of its objects. They cover the bytes, so neither a restore nor a release
//! that serializes differently can make an entry wrong.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use moka::future::Cache;
use moka::policy::EvictionPolicy;
use weir_core::{Fingerprint, MirrorId, Object};

use crate::shards::item::Item;

/// The least capacity in bytes: about 2 GB of pods, at one fifteenth of their size.
const MIN_BYTES: u64 = 128 << 20;
/// How long an unused segment is cached.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// A full cache takes one new segment in so many.
const ADMISSION_ODDS: u32 = 32;
/// The cache's own memory for an entry, roughly.
const BYTES_PER_ENTRY: usize = 256;

/// The segments of all mirrors in a process. Clones share the cache.
#[derive(Clone, Debug)]
pub struct SegmentCache {
    entries: Cache<Key, Arc<Entry>>,
}

/// One mirror's part of the cache.
#[derive(Clone, Debug)]
pub(crate) struct MirrorSegments {
    cache: SegmentCache,
    mirror: DefaultHasher,
}

/// The bytes around a segment's objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Framing {
    /// The first items of a list.
    FirstItems,
    /// Later items of a list.
    Items,
    /// ADDED events.
    InitialEvents,
}

/// Leaves out the objects' versions, so that an update replaces its segment and leaves no garbage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Key {
    framing: Framing,
    /// A hash of the mirror and the uids. A collision costs a compression.
    members: u64,
}

#[derive(Debug)]
struct Entry {
    objects: Box<[Fingerprint]>,
    compressed: Bytes,
}

impl SegmentCache {
    /// A cache of a quarter of the process's memory limit.
    pub(crate) fn for_limit(memory_limit: u64) -> Self {
        Self::with_capacity(MIN_BYTES.max(memory_limit / 4))
    }

    fn with_capacity(bytes: u64) -> Self {
        let weight = |_: &Key, entry: &Arc<Entry>| {
            let bytes = BYTES_PER_ENTRY + size_of_val(&*entry.objects) + entry.compressed.len();
            u32::try_from(bytes).unwrap_or(u32::MAX)
        };
        let builder = Cache::builder().eviction_policy(EvictionPolicy::lru());
        let entries = builder.weigher(weight).max_capacity(bytes).time_to_idle(IDLE_TIMEOUT).build();
        Self { entries }
    }

    /// Whether to cache a segment. If a full cache took them all, a long list would evict each one before its next use.
    fn admits(&self, key: &Key) -> bool {
        // The size lags behind the last insertions.
        let has_room = self
            .entries
            .policy()
            .max_capacity()
            .is_none_or(|bytes| self.entries.weighted_size() < bytes - bytes / 8);
        has_room || self.entries.contains_key(key) || rand::random_ratio(1, ADMISSION_ODDS)
    }

    pub(crate) fn of(&self, id: &MirrorId) -> MirrorSegments {
        let mut mirror = DefaultHasher::new();
        id.hash(&mut mirror);
        MirrorSegments { cache: self.clone(), mirror }
    }

    /// The cached bytes.
    pub fn bytes(&self) -> usize {
        // Pending only if another caller is already applying the evictions.
        let _ = self.entries.run_pending_tasks().now_or_never();
        usize::try_from(self.entries.weighted_size()).unwrap_or(usize::MAX)
    }

    /// Evicts an eighth of the segments, so that lists keep the rest at the memory limit. Returns the bytes freed.
    pub(super) fn shrink(&self) -> usize {
        let before = self.bytes();
        for (key, _) in self.entries.iter().take(self.entries.entry_count() as usize / 8) {
            let _ = self.entries.invalidate(&*key).now_or_never();
        }
        before.saturating_sub(self.bytes())
    }

    /// Evicts all segments, and returns the bytes freed.
    pub fn clear(&self) -> usize {
        let before = self.bytes();
        self.entries.invalidate_all();
        before.saturating_sub(self.bytes())
    }
}

impl MirrorSegments {
    /// The compressed form of `items`, if it is cached.
    pub(crate) async fn get(&self, framing: Framing, items: &[Item]) -> Option<Bytes> {
        let key = self.key(framing, items.iter().map(Item::uid_hash));
        let entry = self.cache.entries.get(&key).await?;
        items
            .iter()
            .map(Item::fingerprint)
            .eq(entry.objects.iter().copied())
            .then(|| entry.compressed.clone())
    }

    fn key(&self, framing: Framing, uid_hashes: impl Iterator<Item = u64>) -> Key {
        let mut members = self.mirror.clone();
        uid_hashes.for_each(|hash| members.write_u64(hash));
        Key { framing, members: members.finish() }
    }

    /// Returns the compressed form of `objects`. Concurrent callers wait for one call of `compress`.
    pub(crate) async fn get_or_compress(
        &self,
        framing: Framing,
        objects: &[Arc<Object>],
        mut compress: impl FnMut() -> Bytes,
    ) -> Bytes {
        let objects: Box<[_]> = objects.iter().map(|object| Fingerprint::of(object)).collect();
        let key = self.key(framing, objects.iter().map(|object| object.uid_hash));
        if !self.cache.admits(&key) {
            return compress();
        }
        let make = async { Arc::new(Entry { objects: objects.clone(), compressed: compress() }) };
        let entry = self.cache.entries.entry(key).or_insert_with_if(make, |cached| cached.objects != objects);
        let entry = entry.await.into_value();
        // A concurrent caller may have made the entry at another revision.
        if entry.objects == objects { entry.compressed.clone() } else { compress() }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use weir_core::object::ObjectSchema;

    use super::*;

    fn object(content: &str) -> Arc<Object> {
        let json =
            format!(r#"{{"metadata":{{"name":"a","uid":"u","resourceVersion":"7"}},"x":"{content}"}}"#);
        Arc::new(Object::parse(json.as_bytes(), &ObjectSchema::bare()).unwrap())
    }

    #[tokio::test]
    async fn a_segment_is_shared_only_for_the_same_objects_and_framing() {
        let cache = SegmentCache::for_limit(0);
        let segments = cache.of(&MirrorId::json("", "v1", "configmaps"));
        let calls = AtomicUsize::new(0);
        let read = async |framing, stored: &Arc<Object>| {
            let compress = || {
                calls.fetch_add(1, Ordering::Relaxed);
                stored.bytes().clone()
            };
            let objects = [stored.clone()];
            let cached = segments.get(framing, &[Item::Object(stored.clone())]).await;
            assert!(cached.is_none_or(|block| block == stored.bytes()));
            assert_eq!(segments.get_or_compress(framing, &objects, compress).await, stored.bytes());
            calls.swap(0, Ordering::Relaxed)
        };
        // After a restore, one uid and resourceVersion can have other bytes.
        let [old, restored] = ["old", "new"].map(object);
        assert_eq!([read(Framing::Items, &old).await, read(Framing::Items, &old).await], [1, 0]);
        let one_entry = cache.bytes();
        assert_eq!([read(Framing::Items, &restored).await, read(Framing::Items, &restored).await], [1, 0]);
        assert_eq!(cache.bytes(), one_entry, "a new version replaces the old one");
        assert_eq!(read(Framing::InitialEvents, &restored).await, 1);
        cache.clear();
        assert_eq!((cache.bytes(), read(Framing::Items, &restored).await), (0, 1));
    }

    #[tokio::test]
    async fn a_caller_waits_for_a_compression_that_is_running() {
        let segments = SegmentCache::for_limit(0).of(&MirrorId::json("", "v1", "configmaps"));
        let stored = object("x");
        let objects = [stored.clone()];
        let mut second = Box::pin(segments.get_or_compress(Framing::Items, &objects, || "second".into()));
        let compress = || {
            assert_eq!(second.as_mut().now_or_never(), None);
            "first".into()
        };
        assert_eq!(segments.get_or_compress(Framing::Items, &objects, compress).await, "first");
        assert_eq!(second.await, "first");
    }

    #[tokio::test]
    async fn a_list_that_exceeds_the_cache_keeps_a_part_of_its_segments() {
        let cache = SegmentCache::with_capacity(1_000 * 10_000);
        let segments = cache.of(&MirrorId::json("", "v1", "configmaps"));
        let block = Bytes::from(vec![0; 10_000]);
        let mut hits = [0; 6];
        for hits in &mut hits {
            for uid in 0..1_500 {
                let json = format!(r#"{{"metadata":{{"name":"a","uid":"{uid}","resourceVersion":"7"}}}}"#);
                let object = Arc::new(Object::parse(json.as_bytes(), &ObjectSchema::bare()).unwrap());
                match segments.get(Framing::Items, &[Item::Object(object.clone())]).await {
                    Some(_) => *hits += 1,
                    None => drop(segments.get_or_compress(Framing::Items, &[object], || block.clone()).await),
                }
            }
        }
        assert!(hits[1..].iter().all(|hits| (500..1_500).contains(hits)), "{hits:?}");
        let full = cache.bytes();
        let freed = cache.shrink();
        assert!((full / 10..full / 5).contains(&freed), "{freed} of {full}");
    }
}
