//! The compressed segments of lists, which all responses share.
//!
//! A segment is recognized by the identity of its objects in memory, and objects are immutable. So neither a
//! restore nor a release that serializes differently can make an entry wrong.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use moka::future::Cache;
use weir_core::{MirrorId, Object};

/// The capacity in bytes: about 2 GB of pods, at one fifteenth of their size.
const MAX_BYTES: u64 = 128 << 20;
/// How long an unused segment is cached.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The memory that a weak reference keeps allocated after its object is gone, and the reference itself.
const BYTES_PER_OBJECT: usize = size_of::<Object>() + 3 * size_of::<usize>();
/// The cache's own memory for an entry, roughly.
const BYTES_PER_ENTRY: usize = 256;

/// The segments of all mirrors in a process. Clones share the cache.
#[derive(Clone, Debug)]
pub(crate) struct SegmentCache(Cache<Key, Arc<Entry>>);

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
#[derive(Debug, PartialEq, Eq, Hash)]
struct Key {
    framing: Framing,
    /// A hash of the mirror and the uids. A collision costs a compression.
    members: u64,
}

#[derive(Debug)]
struct Entry {
    /// A weak reference keeps the address from being used again, but not the object's content.
    objects: Box<[Weak<Object>]>,
    compressed: Bytes,
}

impl Default for SegmentCache {
    fn default() -> Self {
        let weight = |_: &Key, entry: &Arc<Entry>| {
            let bytes = BYTES_PER_ENTRY + entry.objects.len() * BYTES_PER_OBJECT + entry.compressed.len();
            u32::try_from(bytes).unwrap_or(u32::MAX)
        };
        Self(Cache::builder().weigher(weight).max_capacity(MAX_BYTES).time_to_idle(IDLE_TIMEOUT).build())
    }
}

impl SegmentCache {
    pub(crate) fn of(&self, id: &MirrorId) -> MirrorSegments {
        let mut mirror = DefaultHasher::new();
        id.hash(&mut mirror);
        MirrorSegments { cache: self.clone(), mirror }
    }

    /// The cached bytes.
    pub(crate) fn bytes(&self) -> usize {
        // Pending only if another caller is already applying the evictions.
        let _ = self.0.run_pending_tasks().now_or_never();
        usize::try_from(self.0.weighted_size()).unwrap_or(usize::MAX)
    }

    pub(super) fn clear(&self) {
        self.0.invalidate_all();
    }
}

impl MirrorSegments {
    /// Returns the compressed form of `objects`. Concurrent callers wait for one call of `compress`.
    pub(crate) async fn get_or_compress(
        &self,
        framing: Framing,
        objects: &[Arc<Object>],
        mut compress: impl FnMut() -> Bytes,
    ) -> Bytes {
        // No store holds an object that was read from a shard node or from upstream, so it never comes again.
        if objects.iter().any(|object| Arc::strong_count(object) == 1) {
            return compress();
        }
        let mut members = self.mirror.clone();
        objects.iter().for_each(|object| members.write_u64(object.uid_hash()));
        let key = Key { framing, members: members.finish() };
        // The future below is large and has to be boxed, which a hit can do without.
        if let Some(entry) = self.cache.0.get(&key).await.filter(|cached| cached.holds(objects)) {
            return entry.compressed.clone();
        }
        let make = async {
            Arc::new(Entry { objects: objects.iter().map(Arc::downgrade).collect(), compressed: compress() })
        };
        let entry = self.cache.0.entry(key).or_insert_with_if(make, |cached| !cached.holds(objects));
        let entry = Box::pin(entry).await.into_value();
        // A concurrent caller may have made the entry at another revision.
        if entry.holds(objects) { entry.compressed.clone() } else { compress() }
    }
}

impl Entry {
    fn holds(&self, objects: &[Arc<Object>]) -> bool {
        self.objects.iter().map(Weak::as_ptr).eq(objects.iter().map(Arc::as_ptr))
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
        let cache = SegmentCache::default();
        let segments = cache.of(&MirrorId::json("", "v1", "configmaps"));
        let calls = AtomicUsize::new(0);
        let read = async |framing, stored: &Arc<Object>| {
            let compress = || {
                calls.fetch_add(1, Ordering::Relaxed);
                stored.bytes().clone()
            };
            let objects = [stored.clone()];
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
        let segments = SegmentCache::default().of(&MirrorId::json("", "v1", "configmaps"));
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
    async fn objects_that_no_store_holds_are_not_cached() {
        let cache = SegmentCache::default();
        let segments = cache.of(&MirrorId::json("", "v1", "configmaps"));
        let compressed = segments.get_or_compress(Framing::Items, &[object("x")], || "x".into()).await;
        assert_eq!((compressed, cache.bytes()), ("x".into(), 0));
    }
}
