//! The parts that the sums of several pods' reports have in common.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::text::Text;
use crate::output::first_of;

/// The pods that a sum names beside their number.
const MAX_NAMED: usize = 3;

/// A report of which each pod of an installation has one.
pub(crate) trait Summable: DeserializeOwned {
    /// Its path on the admin port.
    const PATH: &str;
    /// The commands whose processes have something to report.
    const ROLES: &[&str];

    /// Adds up the reports, each beside its pod's name. `pods` also has those that have not answered.
    fn sum(reports: Vec<(Text, Self)>, pods: Vec<Pod>) -> Self;
}

/// A pod that was asked for its report.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Pod {
    pub(crate) name: Text,
    /// Why the sum lacks this pod.
    pub(crate) error: Option<Text>,
}

/// The lines that say which pods a sum has, and which it lacks. The report of one process has none.
pub(crate) fn describe(pods: &[Pod]) -> Vec<String> {
    let included: Vec<_> =
        pods.iter().filter(|pod| pod.error.is_none()).map(|pod| pod.name.as_str()).collect();
    let sum = (!pods.is_empty()).then(|| {
        format!("The sum of {} of {} pods: {}", included.len(), pods.len(), first_of(&included, MAX_NAMED))
    });
    let missing =
        pods.iter().filter_map(|pod| Some(format!("{} does not answer: {}", pod.name, pod.error.as_ref()?)));
    sum.into_iter().chain(missing).collect()
}

/// Joins the rows that have one key, in the order of the keys.
pub(super) fn merge<T, K: Ord>(
    rows: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> K,
    join: impl Fn(&mut T, T),
) -> Vec<T> {
    let mut merged = BTreeMap::new();
    for row in rows {
        match merged.entry(key(&row)) {
            Entry::Vacant(entry) => _ = entry.insert(row),
            Entry::Occupied(mut entry) => join(entry.get_mut(), row),
        }
    }
    merged.into_values().collect()
}

/// The counts come from a server, so they must not overflow.
pub(super) fn add(total: &mut u64, count: u64) {
    *total = total.saturating_add(count);
}
