//! Fuzz check for shard selectors and their CEL parser.

use weir_core::shard_selector::ShardSelector;

/// An accepted selector must round-trip through its canonical form.
pub(crate) fn check(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    if let Ok(selector) = ShardSelector::parse(text) {
        assert_eq!(ShardSelector::parse(&selector.to_string()), Ok(selector), "{text:?}");
    }
}
