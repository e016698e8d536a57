//! Wakes an object that was created again when a child of its predecessor changes or goes.
//!
//! Without sharding, the child's event triggers the name. But the child has the slot of the predecessor's uid. So the
//! member that sees the event asks the server who has the name now, and has that object's member woken through the Lease.

use std::any::TypeId;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::SystemTime;

use futures_util::{StreamExt, stream};
use kube::api::ListParams;
use kube::core::{ClusterResourceScope, ObjectList, PartialObjectMeta, Request};
use kube::{Api, Resource};
use kube_runtime::reflector::{ObjectRef, Store};
use parking_lot::Mutex;

use crate::ownership::Ownership;
use crate::slots::Slots;
use crate::wake::Wake;

/// The names that wait for a request, at about 100 bytes each. With more, all recent objects are woken instead.
const MAX_NAMES: usize = 50_000;
/// This allows 200 requests a second at a round trip of 80 ms.
const MAX_REQUESTS: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Name {
    pub(crate) namespace: Option<String>,
    pub(crate) name: String,
}

/// The names of a primary kind that were deleted, or whose children have changed, since they were last looked at.
#[derive(Debug, Default)]
pub(crate) struct Suspects(Mutex<HashSet<Name>>);

impl Suspects {
    pub(crate) fn add(&self, name: Name, ownership: &Ownership) {
        let mut names = self.0.lock();
        if names.len() < MAX_NAMES {
            names.insert(name);
        } else {
            drop(names);
            ownership.send_wake(Wake::recent(Slots::ALL, SystemTime::now()));
        }
    }
}

/// Looks for the successors of one primary kind.
pub(crate) struct Successors<K: Resource<DynamicType = ()> + Clone + 'static> {
    pub(crate) ownership: Arc<Ownership>,
    pub(crate) suspects: Arc<Suspects>,
    pub(crate) api: Api<K>,
    pub(crate) store: Store<K>,
}

impl<K: Resource<DynamicType = ()> + Clone + Send + Sync + 'static> Successors<K> {
    pub(crate) async fn run(self) {
        let times = self.ownership.times;
        loop {
            // The pause lets the deletions of an object and of its children share one request.
            tokio::time::sleep(times.poll).await;
            let names = std::mem::take(&mut *self.suspects.0.lock());
            let unchecked = self.check_all(names).await;
            if !unchecked.is_empty() {
                for name in unchecked {
                    self.suspects.add(name, &self.ownership);
                }
                tokio::time::sleep(times.renew).await;
            }
        }
    }

    /// Stops at the first error, and returns the names that are left.
    async fn check_all(&self, mut names: HashSet<Name>) -> HashSet<Name> {
        let check = |name: Name| async move { self.check(&name).await.map(|()| name) };
        let mut results = stream::iter(names.clone()).map(check).buffer_unordered(MAX_REQUESTS);
        while let Some(result) = results.next().await {
            match result {
                Ok(name) => names.remove(&name),
                Err(error) => {
                    let kind = K::kind(&());
                    tracing::warn!(%error, %kind, "cannot tell whether an object was created again; retrying");
                    break;
                }
            };
        }
        names
    }

    async fn check(&self, suspect: &Name) -> kube::Result<()> {
        let is_namespaced = TypeId::of::<K::Scope>() != TypeId::of::<ClusterResourceScope>();
        let namespace = suspect.namespace.as_deref().filter(|_| is_namespaced);
        let path = K::url_path(&(), namespace);
        let is_watched = [path.as_str(), &K::url_path(&(), None)].contains(&self.api.resource_url());
        let mut reference = ObjectRef::new(&suspect.name);
        reference.namespace = namespace.map(str::to_owned);
        // The child's own trigger reaches a cached object. If that is the predecessor, its deletion brings the name back.
        if !is_watched || self.store.get(&reference).is_some() {
            return Ok(());
        }
        // A list needs no further right, and the server answers it like a get.
        let escaped = suspect.name.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
        let by_name = ListParams::default().fields(&format!("metadata.name={escaped}"));
        let request = Request::new(path).list_metadata(&by_name).map_err(kube::Error::BuildRequest)?;
        let client = self.api.clone().into_client();
        let response = client.request::<ObjectList<PartialObjectMeta>>(request);
        let found = tokio::time::timeout(self.ownership.times.expiry, response)
            .await
            .map_err(|elapsed| kube::Error::Service(Box::new(elapsed)))??;
        for successor in found {
            self.ownership.send_wake(Wake::of(&successor.metadata));
        }
        Ok(())
    }
}
