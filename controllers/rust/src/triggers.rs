//! The stream from a sharded cache to its controller.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use kube::Resource;
use kube_runtime::{Predicate, PredicateConfig, WatchStreamExt, watcher};
use tokio::sync::mpsc;

use crate::health::Polls;
use crate::key::Key;
use crate::ownership::Openings;

/// An object that calls for a reconcile.
#[derive(Debug)]
pub(crate) struct Trigger<K> {
    pub(crate) object: Arc<K>,
    /// The cause is an event of a child in another member, so the object itself has not changed.
    pub(crate) is_woken: bool,
}

/// The objects that call for a reconcile, for `Controller::for_stream` or `Controller::owns_stream`.
///
/// Poll it or drop it: the member leaves with an error if triggers stay unread for two minutes. It yields no errors,
/// because the cache logs them and retries. It ends when [`Member::run`](crate::Member::run) returns.
#[derive(Debug)]
pub struct Triggers<K> {
    pub(crate) receiver: mpsc::Receiver<Trigger<K>>,
    /// Tells a predicate about the object that the stream has just returned.
    pub(crate) is_woken: Arc<AtomicBool>,
    pub(crate) polls: Arc<Polls>,
    pub(crate) key: Key,
    pub(crate) openings: Arc<Openings>,
}

impl<K: Resource + Clone + 'static> Triggers<K> {
    /// Takes the place of `WatchStreamExt::predicate_filter`, and forgets an object when its slot leaves this member.
    /// It also passes an object that has been woken for a child of its predecessor.
    ///
    /// Call it before any other adapter of the stream. The trait's method would drop the unchanged objects of a slot
    /// that returns, and with them the changes that their children had in between.
    pub fn predicate_filter<P: Predicate<K> + 'static>(
        self,
        predicate: P,
        config: PredicateConfig,
    ) -> impl Stream<Item = Result<K, watcher::Error>> {
        let key = self.key;
        let openings = Arc::clone(&self.openings);
        let is_woken = Arc::clone(&self.is_woken);
        let with_opening = move |object: &K| {
            if is_woken.load(Ordering::Relaxed) {
                return None;
            }
            let mut hasher = DefaultHasher::new();
            (predicate.hash_property(object)?, openings.count(key.slots(object))).hash(&mut hasher);
            Some(hasher.finish())
        };
        WatchStreamExt::predicate_filter(self, with_opening, config)
    }
}

impl<K: Clone> Stream for Triggers<K> {
    type Item = Result<K, watcher::Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.polls.record();
        let next = ready!(self.receiver.poll_recv(context));
        Poll::Ready(next.map(|trigger| {
            self.is_woken.store(trigger.is_woken, Ordering::Relaxed);
            Ok(Arc::unwrap_or_clone(trigger.object))
        }))
    }
}
