//! Reads the table of slots in a group's Lease. `controllers/PROTOCOL.md` has its format.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_core::{Slot, SlotSet};

use crate::report::text::Text;

const ANNOTATION: &str = "weir.dev/slots";
const VERSION: u64 = 1;
/// It holds the slots of a new Lease for 20 s, and is no process.
const PLACEHOLDER: &str = "placeholder";

/// The members of a group, by name.
#[derive(Debug)]
pub(super) struct Table {
    pub(super) members: Vec<Member>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Member {
    pub(super) name: Text,
    /// Its host name, which is the name of its pod, cut at 54 characters.
    pub(super) pod: Text,
    /// As in the Lease, such as `0-99,140`.
    pub(super) slots: Text,
    pub(super) slot_count: usize,
    pub(super) leaving: bool,
    #[serde(skip)]
    set: SlotSet,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum TableError {
    #[error("it has no annotation {ANNOTATION}, so it serves something else, such as leader election")]
    NoTable,
    #[error("its table has version {0}, and this weir knows version {VERSION}; upgrade weir")]
    Version(u64),
    #[error("its table is malformed")]
    Json(#[from] serde_json::Error),
    #[error("its table has the malformed slots {0:?}")]
    Slots(String),
}

/// Another version may have another shape, so the version is read alone.
#[derive(Deserialize)]
struct Header {
    version: u64,
}

#[derive(Deserialize)]
struct Stored {
    members: BTreeMap<String, Entry>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    slots: String,
    leaving: bool,
}

impl Table {
    pub(super) fn of_lease(lease: &Value) -> Result<Self, TableError> {
        let text = lease["metadata"]["annotations"][ANNOTATION].as_str().ok_or(TableError::NoTable)?;
        let Header { version } = serde_json::from_str(text)?;
        if version != VERSION {
            return Err(TableError::Version(version));
        }
        let Stored { mut members } = serde_json::from_str(text)?;
        members.remove(PLACEHOLDER);
        let members = members.into_iter().map(|(name, Entry { slots, leaving })| {
            let set = parse_slots(&slots).ok_or_else(|| TableError::Slots(slots.clone()))?;
            let pod = name.rsplit_once('-').map_or(&*name, |(host, _random)| host).into();
            Ok(Member { name: name.into(), pod, slots: slots.into(), slot_count: set.len(), leaving, set })
        });
        Ok(Self { members: members.collect::<Result<_, TableError>>()? })
    }

    pub(super) fn owner_of(&self, slot: Slot) -> Option<&Member> {
        self.members.iter().find(|member| member.set.contains(slot))
    }

    pub(super) fn free_slots(&self) -> usize {
        Slot::COUNT - self.members.iter().fold(SlotSet::EMPTY, |held, member| held.union(&member.set)).len()
    }
}

fn parse_slots(text: &str) -> Option<SlotSet> {
    text.split_terminator(',').try_fold(SlotSet::EMPTY, |slots, run| {
        let (first, last) = run.split_once('-').unwrap_or((run, run));
        let (first, last) = (first.parse().ok()?, last.parse().ok()?);
        (first <= last).then(|| slots.union(&SlotSet::run(Slot::new(first), Slot::new(last))))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(table: &Value) -> Result<Table, TableError> {
        Table::of_lease(&json!({"metadata": {"annotations": {ANNOTATION: table.to_string()}}}))
    }

    #[test]
    fn a_slot_has_its_members_pod_and_the_placeholder_is_no_member() {
        let members = json!({
            "web-0-5e1f09c3": {"slots": "0-99,140"},
            "web-1-b27a44d0": {"slots": "", "leaving": true},
            "placeholder": {"slots": "200-255", "leaving": true},
        });
        let table = read(&json!({"version": 1, "generation": 3, "members": members})).unwrap();
        let pod = |slot| table.owner_of(Slot::new(slot)).map(|member| member.pod.as_str());
        assert_eq!([99, 100, 140, 255].map(pod), [Some("web-0"), None, Some("web-0"), None]);
        assert_eq!((table.members.len(), table.free_slots()), (2, 155));
    }

    #[test]
    fn another_table_is_refused_with_the_cause() {
        let with_slots = |slots| json!({"version": 1, "members": {"a": {"slots": slots}}});
        for (table, cause) in [
            (json!({"version": 2, "members": 7}), "has version 2"),
            (json!({"version": 1}), "is malformed"),
            (with_slots("9-3"), "malformed slots"),
            (with_slots("0-256"), "malformed slots"),
        ] {
            let message = read(&table).unwrap_err().to_string();
            assert!(message.contains(cause), "{message}");
        }
        assert!(matches!(Table::of_lease(&json!({})), Err(TableError::NoTable)));
    }
}
