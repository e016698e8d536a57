//! Wakes an object that was created again when a child of its predecessor goes.
//!
//! Without sharding, the child's event triggers the name. But the child has the slot of the predecessor's uid. So the
//! member that sees the event asks the server who has the name now, and has that object's member woken through the Lease.

use std::any::TypeId;
use std::collections::HashSet;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use kube::api::ListParams;
use kube::core::{ClusterResourceScope, ObjectList, PartialObjectMeta, Request};
use kube::{Api, Resource};
use kube_runtime::reflector::{ObjectRef, Store};
use kube_runtime::watcher;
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

/// The names of a primary kind that were deleted, or whose children go, since they were last looked at.
#[derive(Debug)]
pub(crate) struct Suspects {
    is_namespaced: bool,
    names: Mutex<HashSet<Name>>,
}

impl Suspects {
    pub(crate) fn new<K: Resource + 'static>() -> Self {
        let is_namespaced = TypeId::of::<K::Scope>() != TypeId::of::<ClusterResourceScope>();
        Self { is_namespaced, names: Mutex::default() }
    }

    pub(crate) fn add(&self, mut name: Name, ownership: &Ownership) {
        name.namespace.take_if(|_| !self.is_namespaced);
        let mut names = self.names.lock();
        if names.len() < MAX_NAMES {
            names.insert(name);
        } else {
            drop(names);
            ownership.change_unsent_wake(|unsent| unsent.add(&Wake::of_recent(Slots::ALL)));
        }
    }
}

/// Looks for the successors of one primary kind.
pub(crate) struct Successors<K: Resource<DynamicType = ()> + Clone + 'static> {
    pub(crate) ownership: Arc<Ownership>,
    pub(crate) suspects: Arc<Suspects>,
    pub(crate) api: Api<K>,
    pub(crate) config: watcher::Config,
    pub(crate) store: Store<K>,
}

impl<K: Resource<DynamicType = ()> + Clone + Send + Sync + 'static> Successors<K> {
    pub(crate) async fn run(self) {
        let times = self.ownership.times;
        loop {
            // The pause lets the deletions of an object and of its children share one request.
            tokio::time::sleep(times.poll).await;
            let names = std::mem::take(&mut *self.suspects.names.lock());
            let count = names.len();
            let unchecked = self.check_all(names).await;
            let has_failed = count > 0 && unchecked.len() == count;
            for name in unchecked {
                self.suspects.add(name, &self.ownership);
            }
            if has_failed {
                tokio::time::sleep(times.renew).await;
            }
        }
    }

    /// Returns the names that are left. It gives up once as many requests have failed as run at a time.
    async fn check_all(&self, mut names: HashSet<Name>) -> HashSet<Name> {
        let check = |name: Name| async move { self.check(&name).await.map(|()| name) };
        let mut results = stream::iter(names.clone()).map(check).buffer_unordered(MAX_REQUESTS);
        let mut errors = Vec::new();
        while errors.len() < MAX_REQUESTS
            && let Some(result) = results.next().await
        {
            match result {
                Ok(name) => _ = names.remove(&name),
                Err(error) => errors.push(error),
            }
        }
        if let Some(error) = errors.first() {
            tracing::warn!(%error, kind = %K::kind(&()), "cannot tell whether an object was created again; retrying");
        }
        names
    }

    async fn check(&self, suspect: &Name) -> kube::Result<()> {
        let namespace = suspect.namespace.as_deref();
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
        let mut fields = vec![format!("metadata.name={escaped}")];
        fields.extend(self.config.field_selector.clone());
        let by_name = ListParams {
            label_selector: self.config.label_selector.clone(),
            field_selector: Some(fields.join(",")),
            ..ListParams::default()
        };
        let request = Request::new(path).list_metadata(&by_name).map_err(kube::Error::BuildRequest)?;
        let client = self.api.clone().into_client();
        let response = client.request::<ObjectList<PartialObjectMeta>>(request);
        let found = tokio::time::timeout(self.ownership.times.expiry, response)
            .await
            .map_err(|elapsed| kube::Error::Service(Box::new(elapsed)))??;
        for successor in found {
            self.ownership.change_unsent_wake(|unsent| unsent.add_object(&successor.metadata));
        }
        Ok(())
    }
}
