//! Chooses the sample that the periodic check compares object by object: the whole collection if it is small,
//! otherwise the namespace of a random object. Any larger mirror is also compared as a whole, by checksums.

use std::sync::Arc;

use weir_core::Object;
use weir_core::hash::HashRange;
use weir_core::interest::{Interest, Scope};
use weir_core::mirror::JsonForm;
use weir_core::selector::LabelSelector;
use weir_core::shard_selector::ShardSelector;
use weir_shard_node::Detail;

use super::{ConsistencyChecker, UpstreamSample};
use crate::mirror::Mirror;

/// The maximum attempts to find a namespace that is small enough.
const MAX_ATTEMPTS: usize = 4;
/// The expected number of objects in a sampled hash range, which is then empty about once in 3,000 times.
const OBJECTS_PER_RANGE: u128 = 8;

impl ConsistencyChecker<'_> {
    /// Lists a sampled scope from upstream. Custom resources are compared by digest too, if a scope is small
    /// enough. The bytes of built-in objects have a sample of their own.
    pub(super) async fn sample(&self) -> Option<UpstreamSample> {
        let details: &[Detail] = match self.mirror.spec().form {
            JsonForm::BuiltIn => &[Detail::Metadata],
            JsonForm::Custom => &[Detail::Bytes, Detail::Metadata],
        };
        let history = self.mirror.shards().history()?;
        for detail in details {
            for _ in 0..MAX_ATTEMPTS {
                let Some(namespace) = sample_namespace(&self.mirror, detail.max_objects()).await else {
                    break;
                };
                let scope = Scope { namespace, name: None };
                if let Some(held) = self.mirror.feed().scope(scope.clone(), *detail).await {
                    return Some(UpstreamSample { history, scope, held, within: None });
                }
            }
        }
        None
    }
}

/// Samples a namespace. `Some(None)` means the whole resource, which has at most `max_objects`; `None`
/// means that sampling failed.
pub(super) async fn sample_namespace(mirror: &Mirror, max_objects: usize) -> Option<Option<Arc<str>>> {
    let shards = mirror.shards();
    let at = mirror.newest()?;
    let all = Arc::new(Interest::all_of(Scope::default()));
    let count = shards.count_from(&all, at, None, usize::MAX).await.ok()?.objects;
    if count <= max_objects {
        return Some(None);
    }
    if !mirror.spec().is_namespaced {
        return None;
    }
    let interest =
        Interest::new(Scope::default(), LabelSelector::everything(), Vec::new(), random_range(count));
    let mut snapshot = shards.snapshot(&Arc::new(interest), at, None).await.ok()?;
    let sampled: Vec<Arc<Object>> = snapshot.next(1).await.ok()?;
    Some(Some(sampled.first()?.key().namespace().into()))
}

/// A random hash range that is expected to hold `OBJECTS_PER_RANGE` of `count` objects.
fn random_range(count: usize) -> Option<ShardSelector> {
    let width = (HashRange::END / count.max(1) as u128 * OBJECTS_PER_RANGE).min(HashRange::END);
    let start = rand::random_range(0..=HashRange::END - width);
    let end = start + width;
    ShardSelector::parse(&format!("shardRange(object.metadata.uid, '0x{start:x}', '0x{end:x}')")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_holds_a_few_of_the_objects_wherever_it_lies() {
        for count in [1, 7, 8, 9, 1_001, 5_000_000] {
            for _ in 0..100 {
                let selector = random_range(count).unwrap();
                let [range] = selector.ranges() else { panic!("one range") };
                let width = range.end() - u128::from(range.start());
                let share = HashRange::END / width;
                assert_eq!(share, (count as u128 / OBJECTS_PER_RANGE).max(1), "{count}: {selector}");
            }
        }
    }
}
