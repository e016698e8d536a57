//! What the reads of one namespace's Events share in a proxy: the number of those Events, and their comparison.

use std::num::NonZeroUsize;
use std::sync::{Arc, Weak};

use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use weir_core::ResourceVersion;
use weir_reads::rules::comparison_interval;

use super::feed::ProbeResponse;

/// The most tracked namespaces, at about 150 bytes each. The least recently read is evicted.
const MAX_NAMESPACES: NonZeroUsize = NonZeroUsize::new(1_024).expect("not zero");

/// The namespaces of one history. The key `None` stands for all of them.
#[derive(Debug)]
pub(crate) struct EventScopes(Mutex<LruCache<Option<Arc<str>>, Shared>>);

#[derive(Debug, Default)]
struct Shared {
    /// The number of Events, and the time until which it is used.
    size: Option<(usize, Instant)>,
    /// It lives only while reads wait for it, since its entries can take megabytes.
    comparison: Weak<LastComparison>,
}

#[derive(Debug)]
struct LastComparison {
    fetched: Mutex<Option<Fetched>>,
    /// One permit, for the read that fetches.
    turn: Semaphore,
}

#[derive(Clone, Debug)]
struct Fetched {
    requested_at: Instant,
    response: Option<ProbeResponse>,
}

impl Default for LastComparison {
    fn default() -> Self {
        Self { fetched: Mutex::default(), turn: Semaphore::new(1) }
    }
}

impl Default for EventScopes {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(MAX_NAMESPACES)))
    }
}

impl EventScopes {
    /// The number of Events in a namespace. `count` runs about as often as a comparison could.
    pub(super) async fn size(
        &self,
        namespace: Option<&Arc<str>>,
        count: impl Future<Output = Option<usize>>,
    ) -> Option<usize> {
        if let Some((events, until)) = self.with(namespace, |shared| shared.size)
            && Instant::now() < until
        {
            return Some(events);
        }
        let events = count.await?;
        self.with(namespace, |shared| {
            shared.size = Some((events, Instant::now() + comparison_interval(events)));
        });
        Some(events)
    }

    /// Upstream's content of a namespace, for a read that has just arrived. One read at a time runs its `fetch`.
    ///
    /// The others take its response if it was requested after their arrival, or if it has reached their `needed` revision.
    /// That is known once a read's own probe has its response.
    pub(crate) async fn comparison(
        &self,
        namespace: Option<&Arc<str>>,
        needed: impl FnOnce() -> Option<ResourceVersion>,
        fetch: impl Future<Output = Option<ProbeResponse>>,
    ) -> Option<ProbeResponse> {
        let arrived = Instant::now();
        let shared = self.with(namespace, |shared| {
            let comparison = shared.comparison.upgrade().unwrap_or_default();
            shared.comparison = Arc::downgrade(&comparison);
            comparison
        });
        let _turn = shared.turn.acquire().await;
        let last = shared.fetched.lock().clone();
        if let Some(Fetched { requested_at, response }) = last {
            let is_fresh =
                response.as_ref().zip(needed()).is_some_and(|(response, needed)| response.revision >= needed);
            if is_fresh || requested_at > arrived {
                return response;
            }
        }
        let requested_at = Instant::now();
        let response = fetch.await;
        *shared.fetched.lock() = Some(Fetched { requested_at, response: response.clone() });
        response
    }

    fn with<T>(&self, namespace: Option<&Arc<str>>, access: impl FnOnce(&mut Shared) -> T) -> T {
        access(self.0.lock().get_or_insert_mut(namespace.cloned(), Shared::default))
    }
}
