//! Chooses the scope of freshness probes for reads of single objects and of namespaces.
//!
//! A probe by name is the cheapest. But a namespace with many readers is better listed once for all of them,
//! and with readers in many namespaces one list of the whole resource is cheaper still.

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::Instant;
use weir_core::fnv1a64;
use weir_core::interest::MAX_COMPARED_COLLECTION;
use weir_daemon::limiter::TokenBucket;

/// The rate of probes by name, per namespace.
const PROBES_PER_SECOND: u64 = 5;
/// The burst of probes by name. A spike gets up to twice the burst through before it is detected, per
/// resource and in addition to the namespace's list.
const PROBE_BURST: u64 = 2;
/// The time to refill one token. The bucket's debt is capped near this, so probes by name resume soon after a
/// spike.
const TOKEN_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum number of tracked namespaces.
const MAX_NAMESPACES: NonZeroUsize = NonZeroUsize::new(1_024).expect("not zero");
/// The number of small objects whose metadata costs upstream about as much as one extra request.
const OBJECTS_PER_REQUEST: usize = 200;
/// The time over which reads are counted. It spans several bursts of the clients that shared probes release.
const RATE_WINDOW: Duration = Duration::from_secs(2);
/// The most lists of one scope in that time, since concurrent reads share them.
const LISTS_PER_WINDOW: usize = 10;
/// The number of counted reads that justifies the longest list.
const MAX_COUNTED_READS: usize = LISTS_PER_WINDOW * (1 + MAX_COMPARED_COLLECTION / OBJECTS_PER_REQUEST);
/// How long a count of the mirror's objects is reused.
const COUNT_TTL: Duration = Duration::from_millis(100);

/// Recent single-object reads, by namespace.
#[derive(Debug)]
pub(crate) struct PointReads {
    buckets: Mutex<LruCache<Option<Arc<str>>, TokenBucket>>,
    /// The reads of the last `RATE_WINDOW`, oldest first; at most `LISTS_PER_WINDOW` for a namespace.
    counted: Mutex<VecDeque<CountedRead>>,
    /// The in-flight or latest count of the mirror's objects.
    size: Mutex<Arc<OnceCell<CachedCount>>>,
}

#[derive(Debug)]
struct CountedRead {
    /// A hash, since each read compares it with all others. A collision only counts fewer reads.
    namespace: Option<u64>,
    at: Instant,
}

#[derive(Debug)]
struct CachedCount {
    objects: Option<usize>,
    at: Instant,
}

impl PointReads {
    /// Whether a read may probe its object by name. Rejected reads consume tokens too, so a namespace that
    /// stays above the rate gets no probes by name.
    pub(crate) fn try_probe_by_name(&self, namespace: Option<&Arc<str>>) -> bool {
        let now = Instant::now();
        let mut buckets = self.buckets.lock();
        let bucket = buckets
            .get_or_insert_mut(namespace.cloned(), || TokenBucket::new(PROBES_PER_SECOND, PROBE_BURST, now));
        let delay = bucket.delay(now);
        if delay.is_none_or(|delay| delay <= TOKEN_INTERVAL) {
            bucket.take(1, now);
        }
        delay.is_none()
    }

    /// Records a read. Returns the object count, if any, up to which lists of the whole resource cost no more
    /// than a request for each counted read. Simultaneous reads would need fewer probes than that, so the
    /// rule favors few requests over little CPU time.
    pub(crate) fn record_read(&self, namespace: Option<&Arc<str>>) -> Option<usize> {
        let now = Instant::now();
        let namespace = namespace.map(|namespace| fnv1a64(namespace.as_bytes()));
        let mut counted = self.counted.lock();
        let expired = counted.iter().take_while(|read| now >= read.at + RATE_WINDOW).count();
        counted.drain(..expired);
        let is_same = |read: &CountedRead| read.namespace == namespace;
        if counted.iter().filter(|read| is_same(read)).count() == LISTS_PER_WINDOW
            && let Some(oldest) = counted.iter().position(is_same)
        {
            counted.remove(oldest);
        } else if counted.len() == MAX_COUNTED_READS {
            counted.pop_front();
        }
        counted.push_back(CountedRead { namespace, at: now });
        let surplus = counted.len().saturating_sub(LISTS_PER_WINDOW);
        (surplus > 0).then_some(surplus * OBJECTS_PER_REQUEST / LISTS_PER_WINDOW)
    }

    /// Counts the mirror's objects with `count`. That queries every shard, so reads that share a list share
    /// the count.
    pub(crate) async fn object_count(&self, count: impl Future<Output = Option<usize>>) -> Option<usize> {
        let shared = {
            let mut size = self.size.lock();
            if size.get().is_some_and(|cached| cached.at.elapsed() >= COUNT_TTL) {
                *size = Arc::default();
            }
            size.clone()
        };
        shared
            .get_or_init(|| async { CachedCount { objects: count.await, at: Instant::now() } })
            .await
            .objects
    }
}

impl Default for PointReads {
    fn default() -> Self {
        Self {
            buckets: Mutex::new(LruCache::sparse(MAX_NAMESPACES)),
            counted: Mutex::default(),
            size: Mutex::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn more_active_namespaces_justify_a_longer_list() {
        let points = PointReads::default();
        for (namespaces, max_objects) in [(500, Some(MAX_COMPARED_COLLECTION)), (16, Some(3_000)), (1, None)]
        {
            let read = |caller: usize| points.record_read(Some(&(caller % namespaces).to_string().into()));
            assert_eq!((0..1_000).filter_map(read).max(), max_objects, "{namespaces}");
            advance(RATE_WINDOW).await;
        }
    }

    /// Each kubelet reads ten config maps of one of 20 namespaces at once.
    #[tokio::test(start_paused = true)]
    async fn the_rate_of_starting_kubelets_decides_whether_they_share_a_list() {
        for (kubelets_per_second, is_shared) in [(10, true), (4, false)] {
            let points = PointReads::default();
            for kubelet in 0..100 {
                let namespace = Arc::from((kubelet % 20).to_string());
                for _ in 0..10 {
                    let max_objects = points.record_read(Some(&namespace));
                    assert!(kubelet < 20 || (max_objects >= Some(2_000)) == is_shared, "{max_objects:?}");
                }
                advance(Duration::from_secs(1) / kubelets_per_second).await;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_callers_share_a_briefly_cached_count() {
        let points = PointReads::default();
        let size = |objects| {
            points.object_count(async move {
                tokio::time::sleep(COUNT_TTL).await;
                Some(objects)
            })
        };
        tokio::time::timeout(COUNT_TTL / 2, size(0)).await.expect_err("the first caller leaves");
        assert_eq!(tokio::join!(biased; size(1), size(2)), (Some(1), Some(1)));
        advance(COUNT_TTL).await;
        assert_eq!(size(3).await, Some(3));
    }

    #[tokio::test(start_paused = true)]
    async fn probes_by_name_are_rate_limited_per_namespace() {
        let points = PointReads::default();
        let one = Arc::from("one");
        let two = Arc::from("two");
        let allowed = async |namespace, callers, interval| {
            let mut allowed = 0;
            for _ in 0..callers {
                allowed += usize::from(points.try_probe_by_name(Some(namespace)));
                advance(interval).await;
            }
            allowed
        };
        assert_eq!(
            (allowed(&one, 20, Duration::ZERO).await, allowed(&two, 20, Duration::ZERO).await),
            (2, 2)
        );
        assert_eq!(allowed(&one, 100, Duration::from_millis(50)).await, 0, "reads above the rate");
        let fewer = allowed(&one, 100, Duration::from_millis(250)).await;
        assert!(fewer >= 90, "{fewer} of 100 when there are fewer again");
    }
}
