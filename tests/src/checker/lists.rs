//! Checks that a list is one snapshot in key order across all its pages, and is not stale.

use weir_core::ResourceVersion;

use super::{CheckError, History, Selection, Version, describe};

/// A list as one client observed it, with its pages joined.
#[derive(Clone, Debug, Default)]
pub struct ObservedList {
    /// The list's resourceVersion.
    pub at: ResourceVersion,
    /// The items in the order received.
    pub items: Vec<Version>,
    /// The number of items that the client did not read; 0 after the last page.
    pub left: usize,
    /// The lowest allowed revision: the client's position, or the last write that upstream acknowledged.
    pub not_older_than: ResourceVersion,
}

/// Checks a list against the history.
pub fn check_list(
    history: &History,
    selection: Selection<'_>,
    list: &ObservedList,
) -> Result<(), CheckError> {
    if list.at < history.start() {
        return Err(CheckError::BeyondHistory(list.at));
    }
    if list.at < list.not_older_than {
        return Err(CheckError::OldList { at: list.at, not_older_than: list.not_older_than });
    }
    let expected: Vec<Version> =
        history.snapshot(list.at).into_iter().filter(|version| selection(version)).collect();
    let (at, end) = (list.at, || "the end".to_owned());
    let length = list.items.len().max(expected.len().saturating_sub(list.left));
    for place in 0..length {
        let (saw, wanted) = (list.items.get(place), expected.get(place));
        if saw != wanted {
            let (saw, expected) = (saw.map_or_else(end, describe), wanted.map_or_else(end, describe));
            return Err(CheckError::NotTheSnapshot { at, place, saw, expected });
        }
    }
    Ok(())
}
