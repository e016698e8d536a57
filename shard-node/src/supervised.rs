//! The table of running things: a proxy's mirrors, a shard node's mirrors, or its feeds.
//!
//! An entry has one task, which starts with its first user, and the entry ends when that task returns. So a task
//! caches a refusal by publishing it and sleeping.

pub(crate) mod usage;

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use weir_core::MirrorId;
use weir_daemon::Lifecycle;

use self::usage::{MirrorUsage, UsageGuard};
use crate::memory::{AbandonedMirrors, free_until};

/// At most one running `V` for each mirror. An entry that has ended is not found, even while its task cleans up.
#[derive(Debug)]
pub struct Supervised<V> {
    kind: &'static str,
    lifecycle: Lifecycle,
    entries: Arc<RwLock<HashMap<MirrorId, Arc<Running<V>>>>>,
    abandoned: AbandonedMirrors,
}

/// An entry of [`Supervised`].
#[derive(Debug)]
pub struct Running<V> {
    /// Its key.
    pub id: MirrorId,
    /// Its users, and whether it has ended.
    pub usage: Arc<MirrorUsage>,
    /// Cancelled when its task has returned.
    finished: CancellationToken,
    value: V,
}

impl<V: Send + Sync + 'static> Supervised<V> {
    /// Creates an empty table, whose tasks are named after `kind`.
    pub fn new(kind: &'static str, lifecycle: Lifecycle) -> Self {
        Self { kind, lifecycle, entries: Arc::default(), abandoned: AbandonedMirrors::default() }
    }

    /// Returns an entry, and a guard that keeps it from becoming idle. If there is none, `start` gives its value
    /// and its task, which runs once the task of the previous entry has returned.
    pub fn get_or_start<T, F>(
        &self,
        id: &MirrorId,
        start: impl FnOnce() -> (V, T),
    ) -> (Arc<Running<V>>, UsageGuard)
    where
        T: FnOnce(Arc<Running<V>>) -> F,
        F: Future<Output = ()> + Send + 'static,
    {
        let acquire = |entry: &Arc<Running<V>>| Some((entry.clone(), entry.usage.acquire()?));
        if let Some(found) = self.entries.read().get(id).and_then(acquire) {
            return found;
        }
        let mut entries = self.entries.write();
        if let Some(found) = entries.get(id).and_then(acquire) {
            return found;
        }
        let (value, task) = start();
        let finished = CancellationToken::new();
        let entry = Arc::new(Running { id: id.clone(), usage: Arc::default(), finished, value });
        let started = acquire(&entry).expect("a new entry has not ended");
        let previous = entries.insert(id.clone(), entry.clone());
        drop(entries);
        let task = Box::pin(task(entry.clone()));
        let entries = self.entries.clone();
        // Shutdown leaves the entry in place, so that it does not look like the end of a mirror.
        self.lifecycle.spawn_until_shutdown(format!("{} of {id}", self.kind), async move {
            if let Some(previous) = previous {
                previous.finished.cancelled().await;
            }
            task.await;
            entry.usage.end();
            entry.finished.cancel();
            let mut entries = entries.write();
            if entries.get(&entry.id).is_some_and(|current| Arc::ptr_eq(current, &entry)) {
                entries.remove(&entry.id);
            }
        });
        started
    }

    /// The entry of a mirror. This does not count as use.
    pub fn get(&self, id: &MirrorId) -> Option<Arc<Running<V>>> {
        self.entries.read().get(id).filter(|entry| !entry.usage.has_ended()).cloned()
    }

    /// All entries, in no order.
    pub fn all(&self) -> Vec<Arc<Running<V>>> {
        self.entries.read().values().filter(|entry| !entry.usage.has_ended()).cloned().collect()
    }

    /// Ends an entry, in use or not.
    pub fn end(&self, id: &MirrorId) {
        if let Some(entry) = self.get(id) {
            entry.usage.end();
        }
    }

    /// Ends unused entries, the least recently used first, until `wanted` bytes are freed. Returns the bytes
    /// freed. An entry without `freeable` bytes stays.
    pub fn end_idle(&self, wanted: usize, freeable: impl Fn(&Running<V>) -> Option<usize>) -> usize {
        let mut entries = self.all();
        entries.sort_by_cached_key(|entry| entry.usage.idle_since());
        free_until(wanted, entries, |entry| {
            freeable(&entry).filter(|bytes| *bytes > 0 && entry.usage.end_if_unused()).unwrap_or(0)
        })
    }

    /// Ends an entry at the memory limit, and starts its backoff.
    pub fn abandon(&self, id: &MirrorId) {
        self.abandoned.record(id);
        self.end(id);
    }

    /// The end of that backoff; `None` if the mirror may load now.
    pub fn abandoned_until(&self, id: &MirrorId) -> Option<Instant> {
        self.abandoned.retry_at(id)
    }
}

impl<V> Running<V> {
    /// Runs `work`, unless the entry ends first. It ends by itself after `idle_timeout` without a user.
    pub async fn run<F: Future>(&self, idle_timeout: Option<Duration>, work: F) -> Option<F::Output> {
        tokio::select! {
            biased;
            () = self.usage.until_idle(idle_timeout) => None,
            output = work => Some(output),
        }
    }
}

impl<V> Deref for Running<V> {
    type Target = V;

    fn deref(&self) -> &V {
        &self.value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_ended_entry_is_replaced_at_once_but_the_tasks_do_not_overlap() {
        let table = Supervised::new("test", Lifecycle::new());
        let pods = MirrorId::json("", "v1", "pods");
        let second = Duration::from_secs(1);
        let start = |value: u8| {
            table.get_or_start(&pods, || (value, |_| async move { tokio::time::sleep(second).await })).0
        };
        let started = Instant::now();
        assert_eq!([start(1).value, start(2).value], [1, 1]);
        table.end(&pods);
        assert!(table.get(&pods).is_none() && table.all().is_empty());
        start(3).finished.cancelled().await;
        assert_eq!((started.elapsed(), table.entries.read().len()), (2 * second, 0));
    }
}
