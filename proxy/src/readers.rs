//! Counts the readers of each mirror, including those that are passed through. They rank it at the memory limit.
//!
//! A client that lists is one reader, however often it does. An open watch counts for two, since losing the
//! mirror would end it. So does a client between two watches.

use std::collections::{BTreeMap, HashMap};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;
use weir_core::MirrorId;
use weir_proto::Demand;

/// How long a client counts after a request. It exceeds the interval of most clients that poll.
const EXPIRY: Duration = Duration::from_secs(120);
/// Beyond it, the mirror that was read least recently counts as unread. A report of them all fits in a header of 8 KB.
const MAX_MIRRORS: NonZeroUsize = NonZeroUsize::new(1_024).expect("not zero");
/// Further listers or watchers of a mirror are not counted. So many of both take 200 KB.
const MAX_READERS: usize = 3_500;
/// How often expired readers are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// Counts a watch until it is dropped.
#[derive(Debug)]
pub(crate) struct OpenWatch {
    _count: Arc<()>,
}

/// The readers of all mirrors of a proxy.
#[derive(Debug)]
pub(crate) struct Readers(Mutex<State>);

#[derive(Debug)]
struct State {
    mirrors: LruCache<MirrorId, OfMirror>,
    swept_at: Instant,
}

/// Until when each client counts, and a reference for each open watch.
#[derive(Debug, Default)]
struct OfMirror {
    listers: HashMap<u64, Instant>,
    watchers: HashMap<u64, Instant>,
    shard_selector: Option<Instant>,
    open: Arc<()>,
    open_with_shard_selector: Arc<()>,
}

impl Default for Readers {
    fn default() -> Self {
        Self(Mutex::new(State { mirrors: LruCache::sparse(MAX_MIRRORS), swept_at: Instant::now() }))
    }
}

impl Readers {
    pub(crate) fn record_list(&self, id: &MirrorId, client: u64) {
        record(&mut self.0.lock().current().get_or_insert_mut_ref(id, OfMirror::default).listers, client);
    }

    /// A watch of all namespaces with a shard selector makes its mirror essential.
    pub(crate) fn record_watch(&self, id: &MirrorId, client: u64, has_shard_selector: bool) -> OpenWatch {
        let mut state = self.0.lock();
        let mirror = state.current().get_or_insert_mut_ref(id, OfMirror::default);
        record(&mut mirror.watchers, client);
        if !has_shard_selector {
            return OpenWatch { _count: mirror.open.clone() };
        }
        mirror.shard_selector = Some(Instant::now() + EXPIRY);
        OpenWatch { _count: mirror.open_with_shard_selector.clone() }
    }

    /// Whether several clients poll a mirror, which is then in use between their lists too.
    pub(crate) fn is_polled(&self, id: &MirrorId) -> bool {
        self.0.lock().current().peek(id).is_some_and(|mirror| mirror.listers.len() > 1)
    }

    pub(crate) fn of(&self, id: &MirrorId) -> Demand {
        self.0.lock().current().peek(id).map_or_default(OfMirror::demand)
    }

    /// The mirrors that have readers.
    pub(crate) fn all(&self) -> BTreeMap<MirrorId, Demand> {
        let mut state = self.0.lock();
        let mirrors = state.current().iter().filter(|(_, mirror)| mirror.demand() != Demand::default());
        mirrors.map(|(id, mirror)| (id.clone(), mirror.demand())).collect()
    }
}

fn record(clients: &mut HashMap<u64, Instant>, client: u64) {
    if clients.len() < MAX_READERS || clients.contains_key(&client) {
        clients.insert(client, Instant::now() + EXPIRY);
    }
}

impl State {
    fn current(&mut self) -> &mut LruCache<MirrorId, OfMirror> {
        let now = Instant::now();
        if now - self.swept_at >= SWEEP_INTERVAL {
            self.swept_at = now;
            for (_, mirror) in &mut self.mirrors {
                mirror.shard_selector.take_if(|until| *until <= now);
                for readers in [&mut mirror.listers, &mut mirror.watchers] {
                    readers.retain(|_, until| now < *until);
                    readers.shrink_to_fit();
                }
            }
        }
        &mut self.mirrors
    }
}

impl OfMirror {
    fn demand(&self) -> Demand {
        let [plain, sharded] =
            [&self.open, &self.open_with_shard_selector].map(|count| Arc::strong_count(count) - 1);
        let readers = (self.listers.len() + 2 * self.watchers.len().max(plain + sharded)) as u32;
        Demand { readers, is_essential: sharded > 0 || self.shard_selector.is_some() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_counts_once_and_a_watch_while_it_is_open() {
        let readers = Readers::default();
        let pods = MirrorId::json("", "v1", "pods");
        for _ in 0..100 {
            readers.record_list(&pods, 1);
            drop(readers.record_watch(&pods, 2, true));
        }
        assert_eq!(readers.of(&pods), Demand { readers: 3, is_essential: true });
        assert!(!readers.is_polled(&pods));
        readers.record_list(&pods, 3);
        assert!(readers.is_polled(&pods));
        let open = [true, false].map(|has_shard_selector| readers.record_watch(&pods, 2, has_shard_selector));
        tokio::time::advance(EXPIRY).await;
        assert_eq!(readers.all()[&pods], Demand { readers: 4, is_essential: true });
        drop(open);
        assert!(readers.all().is_empty());
    }
}
