//! The annotations of the group's Lease, and the JSON Patch that changes them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::slots::{SLOT_COUNT, Slots};
use crate::wake::Beat;

pub(crate) const TABLE: &str = "weir.dev/slots";
const VERSION: u64 = 1;
/// Holds all slots of a new Lease until the members of a deleted one have stopped.
pub(crate) const PLACEHOLDER: &str = "placeholder";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    pub(crate) slots: Slots,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) leaving: bool,
}

/// The entries of a table by name.
pub(crate) type Members = BTreeMap<String, Entry>;

pub(crate) fn free_slots(members: &Members) -> Slots {
    members.values().fold(Slots::ALL, |free, entry| free.minus(entry.slots))
}

#[derive(Serialize, Deserialize)]
struct Table {
    version: u64,
    generation: u64,
    members: Members,
}

pub(crate) fn encode_table(generation: u64, members: Members) -> String {
    // No value of these types fails.
    serde_json::to_string(&Table { version: VERSION, generation, members }).unwrap_or_default()
}

/// Fits the 63 characters that an annotation's name may have after its prefix.
pub(crate) fn member_name(host: &str) -> String {
    let host: String =
        host.chars().take(54).map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect();
    let host = Some(host.trim_matches('-')).filter(|host| !host.is_empty()).unwrap_or("member");
    format!("{host}-{:08x}", rand::random::<u32>())
}

/// `Member::name` lends a name for as long as the member lives, so each is leaked: 63 bytes for an outage.
pub(crate) fn new_name() -> &'static str {
    // The random suffix alone makes the name unique.
    member_name(&hostname::get().unwrap_or_default().to_string_lossy()).leak()
}

pub(crate) fn heartbeat_key(name: &str) -> String {
    format!("heartbeat.weir.dev/{name}")
}

pub(crate) fn new_lease(name: &str) -> Value {
    let members = Members::from([(PLACEHOLDER.to_owned(), Entry { slots: Slots::ALL, leaving: true })]);
    let annotations = BTreeMap::from([
        (TABLE.to_owned(), encode_table(1, members)),
        (heartbeat_key(PLACEHOLDER), "0".to_owned()),
    ]);
    json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": { "name": name, "annotations": annotations },
    })
}

/// The part of a Lease's metadata that the protocol uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    pub(crate) uid: String,
    pub(crate) annotations: BTreeMap<String, String>,
}

/// The group's Lease as it was read.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) metadata: Metadata,
    pub(crate) members: Members,
    generation: u64,
}

/// The effect of a patch beyond the renewal of its sender's heartbeat.
#[derive(Debug, Default)]
pub(crate) struct Change {
    /// The new table, unless it stays.
    pub(crate) members: Option<Members>,
    pub(crate) evicted: Vec<String>,
}

impl Change {
    pub(crate) fn removes(&self, name: &str) -> bool {
        self.members.as_ref().is_some_and(|members| !members.contains_key(name))
    }
}

impl Lease {
    /// The error is a fault and its remedy.
    pub(crate) fn parse(metadata: Metadata) -> Result<Self, String> {
        let malformed =
            |fault: &str| format!("its table is malformed ({fault}); stop the group and delete the Lease");
        let Some(text) = metadata.annotations.get(TABLE) else {
            return Err(format!(
                "it has no annotation {TABLE}, so it serves something else, such as leader election; give the group \
                 another name"
            ));
        };
        // Another version may have another shape, so the version is read alone.
        let value: Value = serde_json::from_str(text).map_err(|error| malformed(&error.to_string()))?;
        let version = &value["version"];
        if version.as_u64() != Some(VERSION) {
            return Err(format!(
                "its table has version {version} and this library knows version {VERSION}; upgrade the library"
            ));
        }
        let table: Table = serde_json::from_value(value).map_err(|error| malformed(&error.to_string()))?;
        let listed: usize = table.members.values().map(|entry| entry.slots.len()).sum();
        if listed + free_slots(&table.members).len() != SLOT_COUNT {
            return Err(malformed("two members list one slot"));
        }
        Ok(Self { metadata, members: table.members, generation: table.generation })
    }

    pub(crate) fn heartbeat(&self, name: &str) -> Option<&String> {
        self.metadata.annotations.get(&heartbeat_key(name))
    }

    /// A write that applies only to this Lease with this table.
    pub(crate) fn patch(&self, name: &str, heartbeat: &Beat, change: &Change) -> Value {
        let own = annotation_path(&heartbeat_key(name));
        let table = annotation_path(TABLE);
        let mut operations = vec![
            json!({ "op": "test", "path": "/metadata/uid", "value": self.metadata.uid }),
            json!({ "op": "test", "path": table, "value": self.metadata.annotations.get(TABLE) }),
            json!({ "op": "add", "path": own, "value": heartbeat.to_string() }),
        ];
        for evicted in &change.evicted {
            let path = annotation_path(&heartbeat_key(evicted));
            operations.push(json!({ "op": "test", "path": path, "value": self.heartbeat(evicted) }));
            if self.heartbeat(evicted).is_some() {
                operations.push(json!({ "op": "remove", "path": path }));
            }
        }
        if let Some(members) = &change.members {
            let next = encode_table(self.generation.wrapping_add(1), members.clone());
            operations.push(json!({ "op": "replace", "path": table, "value": next }));
        }
        if change.removes(name) {
            operations.push(json!({ "op": "remove", "path": own }));
        }
        Value::Array(operations)
    }
}

fn annotation_path(key: &str) -> String {
    format!("/metadata/annotations/{}", key.replace('~', "~0").replace('/', "~1"))
}
