//! Fuzz check for label and field selectors.

use weir_core::selector::{FieldRequirement, FieldSelector, LabelSelector};

/// An accepted selector must round-trip through its canonical form.
pub(crate) fn check(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    if let Ok(selector) = LabelSelector::parse(text) {
        assert_eq!(LabelSelector::parse(&selector.to_string()), Ok(selector), "labels {text:?}");
    }
    if let Ok(selector) = FieldSelector::parse(text) {
        let reparsed = FieldSelector::parse(&selector.to_string()).expect("the canonical form parses");
        assert_eq!(terms(&reparsed), terms(&selector), "fields {text:?}");
    }
}

/// Sorts the terms. The parser orders them by their text, which changes when `==` is formatted as `=`.
fn terms(selector: &FieldSelector) -> Vec<&FieldRequirement> {
    let mut terms: Vec<_> = selector.requirements().iter().collect();
    terms.sort_unstable();
    terms
}
