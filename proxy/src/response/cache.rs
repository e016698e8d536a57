//! Compresses a list once for all clients that request it at the same revision, as after a proxy restart.
//!
//! The first client gets its own body, since there may be no second. Later clients wait for a shared body,
//! which is built at full speed rather than at a client's reading pace.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures_util::stream;
use http_body_util::BodyExt;
use moka::future::Cache;

use super::body::{ProxyBody, Segments};
use super::gzip;
use crate::mirror::body_cache::{BODY_IDLE_TIMEOUT, BodyCache, BodyKey};

/// The maximum compressed size of a shared body. A larger list is compressed per client while it is sent.
const MAX_BODY: usize = 16 << 20;
/// The size of the keys of recently requested lists: a few thousand usual ones. An evicted list is not shared.
const MAX_SEEN_BYTES: u64 = 2 << 20;

/// The cache of compressed list bodies.
#[derive(Debug)]
pub(crate) struct SharedBodyCache {
    bodies: BodyCache,
    seen: Cache<BodyKey, ()>,
    max_body: usize,
}

/// Why a body is not shared.
pub(crate) enum Unshared<F> {
    /// The body was already known to be unshareable. Returns the unused builder.
    Known(F),
    /// Building the body showed that it is unshareable, which consumed the builder.
    Discovered,
}

impl SharedBodyCache {
    /// Creates a cache that stores its bodies in `bodies`.
    pub(crate) fn new(bodies: BodyCache) -> Self {
        let seen = Cache::builder().weigher(|key: &BodyKey, (): &()| key.weight());
        let seen = seen.max_capacity(MAX_SEEN_BYTES).time_to_live(BODY_IDLE_TIMEOUT).build();
        Self { bodies, seen, max_body: MAX_BODY }
    }

    /// Records a request for a list, and returns whether it was requested recently.
    pub(crate) async fn record_request(&self, key: &BodyKey) -> bool {
        let is_known = self.seen.contains_key(key);
        // Always refresh the entry, so that it does not expire while the body is still cached.
        self.seen.insert(key.clone(), ()).await;
        is_known
    }

    /// Returns the shared compressed body, calling `build` for the uncompressed one on a cache miss. Fails if
    /// the body is too small to compress, too large to cache, or returns an error.
    pub(crate) async fn body<F: FnOnce() -> ProxyBody>(
        &self,
        key: BodyKey,
        build: F,
    ) -> Result<ProxyBody, Unshared<F>> {
        let mut build = Some(build);
        let building = async { compress_all(build.take()?(), self.max_body).await };
        let Some(chunks) = self.bodies.get_or_make(key, building).await else {
            return Err(build.map_or(Unshared::Discovered, Unshared::Known));
        };
        let chunks = (0..chunks.len()).map(move |index| Ok(Segments::from(chunks[index].clone())));
        Ok(ProxyBody::stream(stream::iter(chunks)))
    }
}

/// Compresses and collects a body. `None` if it is too small, too large or fails.
async fn compress_all(body: ProxyBody, max_body: usize) -> Option<Arc<[Bytes]>> {
    let (mut body, is_compressed) = gzip::compress(body).await;
    if !is_compressed {
        return None;
    }
    let (mut chunks, mut length) = (Vec::new(), 0);
    while let Some(frame) = body.frame().await {
        let Ok(mut data) = frame.ok()?.into_data() else { continue };
        length += data.remaining();
        if length > max_body {
            return None;
        }
        chunks.push(data.copy_to_bytes(data.remaining()));
    }
    Some(chunks.into())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::join_all;
    use weir_core::interest::{Interest, Scope};
    use weir_core::mirror::{BookmarkTemplate, JsonForm, MirrorFacts, MirrorSpec};
    use weir_core::object::ObjectSchema;
    use weir_core::{MirrorId, ResourceVersion};

    use super::*;

    fn key(at: u64) -> BodyKey {
        let spec = MirrorSpec {
            id: MirrorId::json("", "v1", "configmaps"),
            kind: "ConfigMap".into(),
            is_namespaced: true,
            form: JsonForm::BuiltIn,
            schema: Arc::new(ObjectSchema::bare()),
        };
        let bookmark = BookmarkTemplate::composed(&spec);
        BodyKey {
            facts: Arc::new(MirrorFacts {
                list_kind: "ConfigMapList".into(),
                warnings: Vec::new(),
                lists_say_more: false,
                bookmark,
            }),
            interest: Arc::new(Interest::everything()),
            at: ResourceVersion::new(at),
            is_pretty: false,
        }
    }

    fn list(builds: &AtomicUsize, length: usize) -> ProxyBody {
        builds.fetch_add(1, Ordering::Relaxed);
        let chunks =
            (0..length / 1_000).map(|number| Ok(Bytes::from(number.to_string().repeat(1_000)).into()));
        ProxyBody::stream(stream::iter(chunks.collect::<Vec<_>>()))
    }

    async fn read<F>(body: Result<ProxyBody, Unshared<F>>) -> Bytes {
        body.unwrap_or_else(|_| panic!("not shared")).collect().await.unwrap().to_bytes()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn concurrent_and_later_requests_share_one_body() {
        let (shared, builds, key) = (SharedBodyCache::new(BodyCache::default()), AtomicUsize::new(0), key(7));
        let bodies = join_all((0..20).map(|_| shared.body(key.clone(), || list(&builds, 300_000)))).await;
        let bodies = join_all(bodies.into_iter().map(read)).await;
        assert_eq!(builds.load(Ordering::Relaxed), 1);
        let (alone, is_compressed) = gzip::compress(list(&builds, 300_000)).await;
        assert!(is_compressed);
        let alone = alone.collect().await.unwrap().to_bytes();
        assert!(bodies.iter().all(|body| *body == alone));
        assert_eq!(read(shared.body(key, || unreachable!("it is kept")).await).await, alone);
    }

    #[tokio::test]
    async fn an_evicted_body_is_rebuilt_and_stays_readable() {
        let (bodies, builds, key) = (BodyCache::default(), AtomicUsize::new(0), key(7));
        let shared = SharedBodyCache::new(bodies.clone());
        let reader = shared.body(key.clone(), || list(&builds, 300_000)).await;
        let cached_bytes = bodies.bytes();
        assert!(cached_bytes > 0);
        assert_eq!((bodies.drop_all(), bodies.bytes(), bodies.drop_all()), (cached_bytes, 0, 0));
        assert_eq!(read(reader).await.len(), cached_bytes);
        read(shared.body(key, || list(&builds, 300_000)).await).await;
        assert_eq!((builds.load(Ordering::Relaxed), bodies.bytes()), (2, cached_bytes));
    }

    #[tokio::test]
    async fn different_keys_get_different_bodies() {
        let (shared, builds, first) =
            (SharedBodyCache::new(BodyCache::default()), AtomicUsize::new(0), key(7));
        let later = BodyKey { at: ResourceVersion::new(8), ..first.clone() };
        let pretty = BodyKey { is_pretty: true, ..first.clone() };
        let learned_again = BodyKey { facts: key(7).facts, ..first.clone() };
        for (count, key) in [first, later, pretty, learned_again].into_iter().enumerate() {
            assert!(!shared.record_request(&key).await && shared.record_request(&key).await);
            read(shared.body(key, || list(&builds, 200_000)).await).await;
            assert_eq!(builds.load(Ordering::Relaxed), count + 1);
        }
    }

    #[tokio::test]
    async fn keys_count_by_their_size() {
        let bodies = BodyCache::default();
        let shared = SharedBodyCache::new(bodies.clone());
        let scope = Scope { namespace: Some("n".repeat(60_000).into()), name: None };
        let interest = Arc::new(Interest::all_of(scope));
        let long = |at| BodyKey { interest: interest.clone(), ..key(at) };
        for at in 1..=200 {
            shared.record_request(&long(at)).await;
        }
        shared.seen.run_pending_tasks().await;
        assert!(shared.seen.entry_count() * 60_000 <= 4 << 20, "{}", shared.seen.entry_count());
        assert!(shared.body(long(1), ProxyBody::none).await.is_err());
        assert!(bodies.bytes() > 60_000);
    }

    #[tokio::test]
    async fn an_unshareable_body_is_not_built_twice() {
        let (shared, builds) = (
            SharedBodyCache { max_body: 1 << 18, ..SharedBodyCache::new(BodyCache::default()) },
            AtomicUsize::new(0),
        );
        let noise = || {
            let random = || rand::random_iter::<u8>().take(1 << 17).collect::<Vec<_>>();
            let chunks = (0..3).map(|_| Ok(Bytes::from(random()).into()));
            ProxyBody::stream(stream::iter(chunks.collect::<Vec<_>>()))
        };
        let broken = || ProxyBody::stream(stream::iter([Err("cut".into())]));
        for (at, build) in
            [(1, &noise as &dyn Fn() -> ProxyBody), (2, &broken), (3, &|| list(&builds, 9_000))]
        {
            let key = key(at);
            assert!(matches!(shared.body(key.clone(), build).await, Err(Unshared::Discovered)), "{at}");
            let again = shared.body(key, || unreachable!("it is known")).await;
            assert!(matches!(again, Err(Unshared::Known(_))), "{at}");
        }
    }
}
