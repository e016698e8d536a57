//! Counts the objects of a resource at the apiserver, before it has a mirror.

use weir_core::GroupVersionResource;
pub(crate) use weir_shard_node::FirstPage;
use weir_shard_node::count;
use weir_upstream::{Role, Upstream};

/// Counts with weir's own credentials. `None` if that fails. 0 if weir may not count or upstream does not tell, so that the
/// cost of loading holds no mirror back.
pub(crate) async fn count_all(upstream: &Upstream, resource: &GroupVersionResource) -> Option<usize> {
    let instances = upstream.instances();
    let instance =
        instances.iter().min_by_key(|instance| (instance.is_suspect(), upstream.avoids(instance)))?;
    match count(&instance.connect(Role::Feed).await.ok()?, resource, None).await {
        Ok(events) => Some(events.unwrap_or(0)),
        Err(error) => (error.code() == Some(403)).then_some(0),
    }
}
