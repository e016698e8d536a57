//! Notices new defaults in built-in objects, which a feature gate can add without an event or a new release.
//!
//! The objects are still right for their revisions, so nothing is invalidated, and no check fails. One difference may be
//! that of a rollout of the apiservers. After two in a row, the feed compares all bytes as after a new release.

use std::time::Duration;

use tokio::time::timeout;
use weir_core::interest::Scope;
use weir_core::mirror::{JsonForm, Representation};
use weir_shard_node::Detail;

use super::{ConsistencyChecker, everything_in};

/// The time for a sample. Without a result, the next periodic check takes another.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(60);

impl ConsistencyChecker<'_> {
    /// Compares the bytes of a sample. Metadata has no defaults, and the cells of a Table follow the clock.
    pub(super) async fn check_defaults(&mut self) {
        let spec = self.mirror.spec();
        if spec.form != JsonForm::BuiltIn || !matches!(spec.id.representation, Representation::Objects(_)) {
            return;
        }
        // The defaults may affect only some objects, so the second check looks where the first has found them.
        let scope = match self.doubted_scope.clone() {
            Some(scope) => scope,
            None => Scope {
                namespace: self.sample_namespace(Detail::Bytes.max_objects()).await.flatten(),
                name: None,
            },
        };
        let Ok(Some(differs)) = timeout(SAMPLE_TIMEOUT, self.has_other_bytes(&scope)).await else { return };
        let was_doubted = self.doubted_scope.take().is_some();
        if differs && was_doubted {
            self.mirror.feed().doubt_bytes().await;
        } else if differs {
            self.doubted_scope = Some(scope);
        }
    }

    /// Whether any of the scope's first objects has other bytes upstream at the same resourceVersion.
    async fn has_other_bytes(&self, scope: &Scope) -> Option<bool> {
        let sample = self.mirror.feed().scope(scope.clone(), Detail::Bytes).await?;
        let entries = sample.entries();
        let Some(last) = entries.last() else { return Some(false) };
        let part = everything_in(scope.clone());
        let mut snapshot = self.mirror.shards().snapshot(&part, self.mirror.newest()?, None).await.ok()?;
        loop {
            let objects = snapshot.next_batch().await.ok()?;
            let differs = objects.iter().any(|object| {
                let found = entries.binary_search_by(|entry| entry.key.cmp(object.key()));
                found.is_ok_and(|index| entries[index].has_other_bytes(object))
            });
            if differs || objects.last().is_none_or(|object| *object.key() >= last.key) {
                return Some(differs);
            }
        }
    }
}
