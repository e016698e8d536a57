//! Notices new defaults in built-in objects, which a feature gate can add without an event or a new release.
//!
//! A gate changes only with a restart. Behind one address weir cannot see a restart, so every new connection of the feed
//! counts as one, and brings the periodic sample forward. If the sample differs, the feed compares all bytes as after a new
//! release. The objects are still right for their revisions, so nothing is invalidated, and no check fails.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use weir_core::interest::Scope;
use weir_core::mirror::{JsonForm, Representation};
use weir_shard_node::{Detail, MIN_SAMPLE_INTERVAL};

use super::sampling::sample_namespace;
use super::{CHECK_TIMEOUT, after_about, everything_in};
use crate::mirror::Mirror;

/// Compares a sample after each new connection of the feed, and once in about `interval`. A sample that fails or differs is
/// repeated. Returns only if the mirror has no whole built-in objects: metadata has no defaults, and the cells of a Table
/// follow the clock.
pub(in crate::mirror) async fn check_defaults(mirror: &Mirror, interval: Duration) {
    let spec = mirror.spec();
    if spec.form != JsonForm::BuiltIn || !matches!(spec.id.representation, Representation::Objects(_)) {
        return;
    }
    let mut sampled_sources = Vec::new();
    let mut next_sample = Instant::now();
    loop {
        // 5 to 8 minutes, which spreads the mirrors, and leaves two of ten minutes for the comparison and the relist.
        sleep(MIN_SAMPLE_INTERVAL.mul_f64(rand::random_range(1.0..1.6))).await;
        let sources = mirror.feed().verified_sources().await;
        let is_due = |source| !sampled_sources.contains(source) || next_sample <= Instant::now();
        if !sources.iter().any(is_due) {
            continue;
        }
        match timeout(CHECK_TIMEOUT, has_other_bytes(mirror)).await {
            Ok(Some(false)) => {
                sampled_sources = sources;
                next_sample = after_about(interval);
            }
            Ok(Some(true)) => mirror.feed().compare_bytes().await,
            Ok(None) | Err(_) => {}
        }
    }
}

/// Whether any of a scope's first objects has other bytes upstream at the same resourceVersion.
async fn has_other_bytes(mirror: &Mirror) -> Option<bool> {
    let namespace = sample_namespace(mirror, Detail::Bytes.max_objects()).await.flatten();
    let scope = Scope { namespace, name: None };
    let sample = mirror.feed().scope(scope.clone(), Detail::Bytes).await?;
    let entries = sample.entries();
    let Some(last) = entries.last() else { return Some(false) };
    let part = everything_in(scope);
    let mut snapshot = mirror.shards().snapshot(&part, mirror.newest()?, None).await.ok()?;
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
