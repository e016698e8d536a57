//! Counts the readers of each mirror, including those that are passed through. They rank it at the memory limit.
//!
//! A client that lists is one reader, however often it does. A watch counts for two until its timeout, since losing the
//! mirror would end it.

use std::collections::{BTreeMap, HashMap};
use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;
use weir_core::MirrorId;
use weir_proto::internal::Demand;

/// How long a list counts. It exceeds the interval of most clients that poll.
const LIST_EXPIRY: Duration = Duration::from_secs(120);
/// Beyond it, the mirror that was read least recently counts as unread. A report of them all fits in a header of 8 KB.
const MAX_MIRRORS: NonZeroUsize = NonZeroUsize::new(1_024).expect("not zero");
/// Further listers or watchers of a mirror are not counted. So many of both take 200 KB.
const MAX_READERS: usize = 3_500;
/// How often expired readers are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Read {
    List,
    Watch { timeout: Duration, has_shard_selector: bool },
}

/// The readers of all mirrors of a proxy.
#[derive(Debug)]
pub(crate) struct Readers(Mutex<State>);

#[derive(Debug)]
struct State {
    mirrors: LruCache<MirrorId, OfMirror>,
    swept_at: Instant,
}

/// Until when each reader counts.
#[derive(Debug, Default)]
struct OfMirror {
    listers: HashMap<u64, Instant>,
    watchers: HashMap<u64, Instant>,
    shard_selector: Option<Instant>,
}

impl Default for Readers {
    fn default() -> Self {
        Self(Mutex::new(State { mirrors: LruCache::sparse(MAX_MIRRORS), swept_at: Instant::now() }))
    }
}

impl Readers {
    /// Records a read. `reader` is a hash that its repetitions share.
    pub(crate) fn record(&self, id: &MirrorId, reader: u64, read: Read) {
        let now = Instant::now();
        let mut state = self.0.lock();
        let mirror = state.current().get_or_insert_mut_ref(id, OfMirror::default);
        let (readers, until) = match read {
            Read::List => (&mut mirror.listers, now + LIST_EXPIRY),
            Read::Watch { timeout, has_shard_selector } => {
                let until = now + timeout + LIST_EXPIRY;
                mirror.shard_selector = mirror.shard_selector.max(has_shard_selector.then_some(until));
                (&mut mirror.watchers, until)
            }
        };
        if readers.len() < MAX_READERS || readers.contains_key(&reader) {
            readers.insert(reader, until);
        }
    }

    /// Whether several clients poll a mirror, which is then in use between their lists too.
    pub(crate) fn is_polled(&self, id: &MirrorId) -> bool {
        self.0.lock().current().peek(id).is_some_and(|mirror| mirror.listers.len() > 1)
    }

    pub(crate) fn of(&self, id: &MirrorId) -> Demand {
        self.0.lock().current().peek(id).map(OfMirror::demand).unwrap_or_default()
    }

    /// The mirrors that have readers.
    pub(crate) fn all(&self) -> BTreeMap<MirrorId, Demand> {
        let mut state = self.0.lock();
        let mirrors = state.current().iter().filter(|(_, mirror)| mirror.demand() != Demand::default());
        mirrors.map(|(id, mirror)| (id.clone(), mirror.demand())).collect()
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
        let readers = (self.listers.len() + 2 * self.watchers.len()) as u32;
        Demand { readers, is_essential: self.shard_selector.is_some() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_reader_counts_once_and_a_watch_until_its_timeout() {
        let readers = Readers::default();
        let pods = MirrorId::json("", "v1", "pods");
        let timeout = Duration::from_secs(600);
        for _ in 0..100 {
            readers.record(&pods, 1, Read::List);
            readers.record(&pods, 2, Read::Watch { timeout, has_shard_selector: true });
        }
        assert_eq!((readers.of(&pods).readers, readers.is_polled(&pods)), (3, false));
        readers.record(&pods, 3, Read::List);
        assert!(readers.is_polled(&pods));
        tokio::time::advance(timeout).await;
        assert_eq!(readers.all()[&pods], Demand { readers: 2, is_essential: true });
        tokio::time::advance(LIST_EXPIRY).await;
        assert!(readers.all().is_empty());
    }
}
