//! Wakes an object that was created again when a child of its predecessor goes.
//!
//! Without sharding, the child's event triggers the name. But the child has the slot of the predecessor's uid. So the
//! member that sees the event asks the server who has the name now, and has that object's member woken through the Lease.

use std::collections::HashSet;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use kube::api::ListParams;
use kube::core::{ObjectList, PartialObjectMeta, Request};
use kube::{Api, Resource};
use kube_runtime::reflector::{ObjectRef, Store};
use kube_runtime::watcher;

use crate::ownership::Ownership;
use crate::slots::Slots;
use crate::suspects::{Batch, Name, Suspects};
use crate::wake::Wake;

/// This allows 200 requests a second at a round trip of 80 ms.
const MAX_REQUESTS: usize = 16;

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
            let Batch { names, has_overflown } = self.suspects.take();
            if has_overflown {
                self.ownership.change_unsent_wake(|unsent| unsent.add(&Wake::of_suspect(Slots::ALL)));
            }
            let count = names.len();
            let unchecked = self.check_all(names).await;
            let has_failed = count > 0 && unchecked.len() == count;
            for name in unchecked {
                self.suspects.add(name);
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
