//! Property test for shard selectors with arbitrary ranges.

use proptest::prelude::*;
use weir_core::HashRange;
use weir_core::shard_selector::ShardSelector;

proptest! {
    #[test]
    fn ranges_round_trip_through_canonical_form(ranges in prop::collection::vec((any::<u64>(), any::<u64>()), 1..6)) {
        let text = ranges
            .iter()
            .filter(|(a, b)| a != b)
            .map(|(a, b)| format!("shardRange(object.metadata.uid,'{:#x}', '{:#x}')", a.min(b), a.max(b)))
            .collect::<Vec<_>>()
            .join("||");
        prop_assume!(!text.is_empty());
        let selector = ShardSelector::parse(&text).map_err(|error| TestCaseError::fail(error.to_string()))?;
        prop_assert_eq!(ShardSelector::parse(&selector.to_string()), Ok(selector.clone()));
        for (a, b) in ranges {
            let is_expected = selector.ranges().iter().any(|range| range.contains(a));
            prop_assert_eq!(selector.matches(a), is_expected);
            prop_assert!(a >= b || selector.matches(a), "a start is inclusive");
        }
        prop_assert!(selector.ranges().iter().all(|range| *range != HashRange::ALL));
    }
}
