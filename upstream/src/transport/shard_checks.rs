//! Remembers whether the servers behind one connection honour `shardSelector`.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use tokio::sync::OnceCell;

use crate::sync::lock;

/// The result for each API group and version, because an aggregated server may differ from the apiserver in front of it.
#[derive(Debug, Default)]
pub(crate) struct ShardChecks(Mutex<HashMap<String, Arc<OnceCell<bool>>>>);

impl ShardChecks {
    /// The result for the server of the collection at `path`.
    pub(crate) fn of(&self, path: &str) -> Arc<OnceCell<bool>> {
        let segments = if path.starts_with("/apis/") { 3 } else { 2 };
        let group_version = path.split_inclusive('/').skip(1).take(segments).collect();
        let mut checks = lock(&self.0);
        // A client can name any group, so a check that has failed leaves nothing behind.
        checks.retain(|_, check| check.initialized() || Arc::strong_count(check) > 1);
        Arc::clone(checks.entry(group_version).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_holds_for_its_group_and_version_only() {
        let checks = ShardChecks::default();
        checks.of("/api/v1/pods").set(true).unwrap();
        checks.of("/apis/metrics.k8s.io/v1beta1/nodes").set(false).unwrap();
        for (path, expected) in [
            ("/api/v1/namespaces/a/configmaps", Some(&true)),
            ("/apis/metrics.k8s.io/v1beta1/namespaces/a/pods", Some(&false)),
            ("/apis/metrics.k8s.io/v1/nodes", None),
            ("/apis/apps/v1/deployments", None),
        ] {
            assert_eq!(checks.of(path).get(), expected, "{path}");
        }
        assert_eq!(lock(&checks.0).len(), 3, "only the last check without a result is left");
    }
}
