//! Finds the UID of an object's controlling owner, in JSON or protobuf.

use serde::Deserialize;

use crate::protobuf::{Field, Fields, Value};
use crate::scan::{Cursor, Span};

/// The field numbers of an object's `metadata`, of its `ownerReferences`, and of their `uid` and `controller`.
const METADATA: u32 = 1;
const OWNER_REFERENCES: u32 = 13;
const UID: u32 = 4;
const CONTROLLER: u32 = 6;

#[derive(Deserialize)]
struct OwnerReference {
    uid: Option<String>,
    controller: Option<bool>,
}

/// The UID of the first owner reference with `controller: true`. Reads nothing after the references.
pub(super) fn in_json(object: &[u8]) -> Option<String> {
    let mut cursor = Cursor::new(object).ok()?;
    seek(&mut cursor, "metadata")?;
    seek(&mut cursor, "ownerReferences")?;
    let start = cursor.at();
    cursor.skip_value().ok()?;
    let owners: Vec<OwnerReference> = serde_json::from_slice(&object[start..cursor.at()]).ok()?;
    owners.into_iter().find(|owner| owner.controller == Some(true))?.uid
}

/// Like [`in_json`], for a protobuf message without its envelope.
pub(super) fn in_protobuf(object: &[u8]) -> Option<&[u8]> {
    let all = Fields::new(object).ok()?;
    let metadata = spans(Fields::new(object).ok()?, METADATA).next()?;
    let is_set = |field: Field| field.number == CONTROLLER && matches!(field.value, Value::Varint(1..));
    let controller = spans(all.inside(metadata), OWNER_REFERENCES)
        .find(|owner| all.inside(*owner).flatten().any(is_set))?;
    let uid = spans(all.inside(controller), UID).next()?;
    Some(uid.of(object))
}

/// Enters a JSON object and stops before the value of `key`.
fn seek(cursor: &mut Cursor<'_>, key: &str) -> Option<()> {
    let mut has_more = cursor.open_object().ok()?;
    while has_more {
        let found = cursor.key().ok()?;
        if cursor.text(found).value == key {
            return Some(());
        }
        cursor.skip_value().ok()?;
        has_more = cursor.more(b'}').ok()?;
    }
    None
}

/// The strings or nested messages with this field number.
fn spans(fields: Fields<'_>, number: u32) -> impl Iterator<Item = Span> {
    fields.flatten().filter_map(move |field| match field.value {
        Value::Bytes(span) if field.number == number => Some(span),
        Value::Bytes(_) | Value::Varint(_) | Value::Fixed => None,
    })
}

#[cfg(test)]
mod tests {
    use crate::hash::fnv1a64;
    use crate::object::{Object, ObjectSchema};
    use crate::protobuf::Message;
    use crate::resource_version::ResourceVersion;

    fn assert_controller(raw: &[u8], uid: &str) {
        for schema in [ObjectSchema::bare(), ObjectSchema::identity()] {
            let object = Object::parse(raw, &schema).unwrap();
            let rewritten = object.with_rv(ResourceVersion::new(123_456));
            for object in [object, rewritten] {
                assert_eq!(object.controller_hash(), fnv1a64(uid.as_bytes()), "{object:?}");
            }
        }
    }

    #[test]
    fn json_has_the_uid_of_the_controller_or_else_its_own() {
        // The members around `metadata` look like controllers, and a stored Table row has line breaks.
        let decoy = r#"{"metadata":{"ownerReferences":[{"uid":"decoy","controller":true}]}}"#;
        for (owners, uid) in [
            ("", "own"),
            (r#","ownerReferences":null"#, "own"),
            (r#","ownerReferences":[]"#, "own"),
            (r#","ownerReferences":7"#, "own"),
            (r#","ownerReferences":[{"uid":"a"},{"uid":"b","controller":false}]"#, "own"),
            (r#","ownerReferences":[{"uid":"a","controller":null},{"controller":true,"uid":"b"}]"#, "b"),
            (r#","ownerReferences": [{"kind":"Site","uid":"\u0063","controller":true}]"#, "c"),
        ] {
            let metadata = format!(r#"{{"name":"n","uid":"own","resourceVersion":"5"{owners}}}"#);
            let object = format!("{{\"data\":{decoy},\n\"metadata\":{metadata},\"spec\":{decoy}}}");
            assert_controller(object.as_bytes(), uid);
        }
    }

    #[test]
    fn protobuf_has_the_uid_of_the_controller_or_else_its_own() {
        let owner = |uid: &str| Message::default().text(1, "Site").text(3, "name").text(4, uid).text(5, "v1");
        for (owners, uid) in [
            (Vec::new(), "own"),
            (vec![owner("a"), owner("b").number(6, 0).number(7, 1)], "own"),
            (vec![owner("a"), owner("b").number(6, 1)], "b"),
        ] {
            let metadata = Message::default().text(1, "n").text(5, "own").text(6, "5");
            let metadata = owners.iter().fold(metadata, |metadata, owner| metadata.nested(13, owner));
            let spec = Message::default().nested(13, &owner("decoy").number(6, 1));
            assert_controller(&Message::default().nested(1, &metadata).nested(2, &spec).into_bytes(), uid);
        }
    }
}
