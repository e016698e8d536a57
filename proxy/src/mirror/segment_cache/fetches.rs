//! The segments that responses are fetching from shard nodes.
//!
//! Clients that start together miss the same segments at the same time. One response fetches each, and the others use
//! its objects.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;
use weir_core::Object;
use weir_core::internal::Fingerprint;

use super::Key;
use crate::shards::item::Item;

/// The longest wait for another response. A response makes no progress while its client does not read.
const MAX_WAIT: Duration = Duration::from_millis(500);

/// `None` until the objects have arrived.
type Fetched = Option<Vec<Arc<Object>>>;

/// Has an entry for each [`OwnFetch`], so at most the segments that all responses have read ahead.
#[derive(Clone, Debug, Default)]
pub(super) struct Fetches(Arc<Mutex<HashMap<Key, watch::Receiver<Fetched>>>>);

/// The fetch of a segment, by this response or by another.
pub(crate) enum Fetch {
    Own(OwnFetch),
    Other(OtherFetch),
}

/// A fetch that this response has to make. Other responses can use its objects until it is dropped.
pub(crate) struct OwnFetch {
    fetches: Fetches,
    key: Key,
    objects: watch::Sender<Fetched>,
}

/// The fetch of another response.
pub(crate) struct OtherFetch(watch::Receiver<Fetched>);

impl Fetches {
    pub(super) fn join(&self, key: Key) -> Fetch {
        match self.0.lock().entry(key) {
            Entry::Occupied(other) => Fetch::Other(OtherFetch(other.get().clone())),
            Entry::Vacant(vacant) => {
                let (objects, receiver) = watch::channel(None);
                vacant.insert(receiver);
                Fetch::Own(OwnFetch { fetches: self.clone(), key, objects })
            }
        }
    }
}

impl OwnFetch {
    /// Offers the fetched items to other responses.
    pub(crate) fn complete(&self, items: &[Item]) {
        self.objects.send_replace(items.iter().map(|item| item.object().cloned()).collect());
    }
}

impl Drop for OwnFetch {
    fn drop(&mut self) {
        self.fetches.0.lock().remove(&self.key);
    }
}

impl OtherFetch {
    /// The objects of `items`. `None` if the other response fails, is slow, or has other versions of them.
    pub(crate) async fn objects_of(mut self, items: &[Item]) -> Option<Vec<Arc<Object>>> {
        let objects = timeout(MAX_WAIT, self.0.wait_for(Option::is_some)).await.ok()?.ok()?.clone()?;
        let fingerprints = objects.iter().map(|object| Fingerprint::of(object));
        fingerprints.eq(items.iter().map(Item::fingerprint)).then_some(objects)
    }
}

#[cfg(test)]
mod tests {
    use weir_core::object::ObjectSchema;

    use super::super::Framing;
    use super::*;

    const KEY: Key = Key { framing: Framing::Items, members: 1 };

    fn item(content: &str) -> Item {
        let json =
            format!(r#"{{"metadata":{{"name":"a","uid":"u","resourceVersion":"7"}},"x":"{content}"}}"#);
        Item::Object(Arc::new(Object::parse(json.as_bytes(), &ObjectSchema::bare()).unwrap()))
    }

    fn own(fetches: &Fetches) -> OwnFetch {
        let Fetch::Own(own) = fetches.join(KEY) else { panic!("another response fetches") };
        own
    }

    fn other(fetches: &Fetches) -> OtherFetch {
        let Fetch::Other(other) = fetches.join(KEY) else { panic!("no other response fetches") };
        other
    }

    #[tokio::test]
    async fn responses_share_a_fetch_only_for_the_same_bytes() {
        let fetches = Fetches::default();
        let first = own(&fetches);
        let (same, restored) = (other(&fetches), other(&fetches));
        first.complete(&[item("old")]);
        drop(first);
        assert_eq!(same.objects_of(&[item("old").into_entry()]).await.unwrap().len(), 1);
        assert!(restored.objects_of(&[item("new").into_entry()]).await.is_none());
        assert!(fetches.0.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_that_stalls_or_ends_leaves_the_others_to_fetch() {
        let fetches = Fetches::default();
        let entries = [item("old").into_entry()];
        let stalled = own(&fetches);
        assert!(other(&fetches).objects_of(&entries).await.is_none());
        let waiting = other(&fetches);
        drop(stalled);
        assert!(waiting.objects_of(&entries).await.is_none());
        own(&fetches);
    }
}
