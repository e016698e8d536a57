//! Tests that scanning and rewriting protobuf objects agrees with JSON.

use super::*;
use crate::object::{Object, ObjectSchema};
use crate::protobuf::Message;
use crate::representation::Representation;
use crate::resource::GroupVersionResource;
use crate::resource_version::ResourceVersion;

fn schema(group: &str, resource: &str, representation: Representation) -> ObjectSchema {
    let resource = GroupVersionResource::new(group, "v1", resource);
    ObjectSchema::of(crate::selector::FieldTable::of(&resource, None), representation).unwrap()
}

fn map_entry(key: &str, value: &str) -> Message {
    Message::default().text(1, key).text(2, value)
}

/// Metadata with every field that kube-apiserver always writes.
fn metadata(name: &str, namespace: &str, version: &str, labels: &[(&str, &str)]) -> Message {
    let message =
        Message::default().text(1, name).text(2, "").text(3, namespace).text(4, "").text(5, "uid-1");
    let message =
        message.text(6, version).number(7, 3).nested(8, &Message::default().number(1, 1).number(2, 0));
    let message = labels.iter().fold(message, |message, (k, v)| message.nested(11, &map_entry(k, v)));
    message.nested(12, &map_entry("note", &"x".repeat(300)))
}

fn pod(version: &str) -> Vec<u8> {
    let container = Message::default().text(1, "web").text(2, "image");
    let spec = Message::default().nested(2, &container).text(3, "Always").number(4, 30).text(8, "robot");
    let spec = spec.text(10, "n1").number(11, 1).number(12, 0).text(19, "default-scheduler");
    let address = |ip: &str| Message::default().text(1, ip);
    let status = Message::default().text(1, "Running").text(6, "10.0.0.1").text(11, "");
    let status = status.nested(12, &address("10.0.0.1")).nested(12, &address("fd00::1"));
    let metadata = metadata("web-0", "team", version, &[("app", "web"), ("tier", "")]);
    Message::default().nested(1, &metadata).nested(2, &spec).nested(3, &status).into_bytes()
}

const POD_JSON: &str = r#"{"metadata":{"name":"web-0","namespace":"team","uid":"uid-1","resourceVersion":"41","labels":{"app":"web","tier":""}},
    "spec":{"restartPolicy":"Always","serviceAccountName":"robot","nodeName":"n1","hostNetwork":true,"schedulerName":"default-scheduler"},
    "status":{"phase":"Running","podIP":"10.0.0.1"}}"#;

/// The values that selectors match on.
fn selector_values(
    object: &Object,
    fields: usize,
) -> (String, String, u64, u64, Vec<String>, [Option<String>; 3]) {
    let fields = (0..fields).map(|index| String::from_utf8(object.field(index).to_vec()).unwrap()).collect();
    let labels = ["app", "tier", "none"].map(|key| object.label(key).map(str::to_owned));
    let key = object.key().to_string();
    let uid = object.uid().to_owned();
    (key, uid, object.uid_hash(), object.rv().get(), fields, labels)
}

#[test]
fn protobuf_and_json_yield_the_same_values() {
    let json = schema("", "pods", Representation::JSON);
    let fields = json.table().fields().len();
    let expected = Object::parse(POD_JSON.as_bytes(), &json).unwrap();
    let object = Object::parse(&pod("41"), &schema("", "pods", Representation::PROTOBUF)).unwrap();
    assert_eq!(selector_values(&object, fields), selector_values(&expected, fields));
    assert_eq!(object.bytes(), &pod("41"), "the bytes are stored unchanged");
    let bare = Object::parse(&pod("41"), &ObjectSchema::bare()).unwrap();
    assert_eq!(selector_values(&bare, 0), selector_values(&expected, 0));
}

#[test]
fn zero_values_omitted_from_json_are_absent() {
    let object = |group: &str, resource: &str, part: u32, inside: &Message| {
        let bytes =
            Message::default().nested(1, &metadata("a", "", "5", &[])).nested(part, inside).into_bytes();
        Object::parse(&bytes, &schema(group, resource, Representation::PROTOBUF)).unwrap()
    };
    for (value, text) in [(0, ""), (1, "true")] {
        assert_eq!(object("", "nodes", 2, &Message::default().number(4, value)).field(0), text.as_bytes());
    }
    for (value, text) in [(0, ""), (7, "7"), (u64::MAX, "-1")] {
        assert_eq!(
            object("batch", "jobs", 3, &Message::default().number(5, value)).field(0),
            text.as_bytes()
        );
    }
    let replicas = object("", "replicationcontrollers", 3, &Message::default().number(1, 0));
    assert_eq!(replicas.field(0), b"0", "this field is serialized even if 0");
    let pool = Message::default().nested(2, &Message::default().text(1, "pool-a")).text(3, "n1");
    let slice = object("resource.k8s.io", "resourceslices", 2, &pool);
    let table = schema("resource.k8s.io", "resourceslices", Representation::PROTOBUF);
    let values = table
        .table()
        .fields()
        .iter()
        .enumerate()
        .map(|(at, field)| (&*field.label, str::from_utf8(slice.field(at)).unwrap()));
    assert_eq!(
        values.collect::<Vec<_>>(),
        [("spec.nodeName", "n1"), ("spec.driver", ""), ("spec.pool.name", "pool-a")]
    );
}

#[test]
fn replacing_resource_version_shifts_later_spans() {
    let schema = schema("", "pods", Representation::PROTOBUF);
    let fields = schema.table().fields().len();
    for (before, after) in [("9", u64::MAX), ("18446744073709551615", 1), ("41", 42)] {
        let object = Object::parse(&pod(before), &schema).unwrap().with_rv(ResourceVersion::new(after));
        assert_eq!(object.bytes(), &pod(&after.to_string()));
        let reparsed = Object::parse(object.bytes(), &schema).unwrap();
        assert_eq!(selector_values(&object, fields), selector_values(&reparsed, fields));
        assert_eq!(object.with_rv(ResourceVersion::new(5)).bytes(), &pod("5"), "a second rewrite works too");
    }
}

#[test]
fn removing_an_annotation_keeps_other_fields() {
    let without = |bytes: &[u8], key| without_annotation(bytes, key).unwrap();
    let bytes = pod("41");
    let shorter = without(&bytes, "note").unwrap();
    let entry = Message::default().nested(12, &map_entry("note", &"x".repeat(300))).into_bytes();
    // The metadata's length prefix also shrinks by one byte.
    assert_eq!(shorter.len() + entry.len() + 1, bytes.len());
    assert_eq!(without(&shorter, "note"), None);
    assert_eq!(without(&bytes, "not"), None, "a key prefix does not match");
    let schema = schema("", "pods", Representation::PROTOBUF);
    assert_eq!(
        selector_values(&Object::parse(&shorter, &schema).unwrap(), 7),
        selector_values(&Object::parse(&bytes, &schema).unwrap(), 7)
    );
}

#[test]
fn text_that_is_cut_inside_a_character_is_kept_as_bytes() {
    let schema = schema("", "events", Representation::Objects(crate::mirror::Format::Protobuf));
    let reason = schema.table().fields().iter().position(|field| field.label == "reason").unwrap();
    let mut bytes =
        Message::default().nested(1, &metadata("a#", "team", "41", &[])).text(3, "b#").into_bytes();
    bytes.iter_mut().filter(|byte| **byte == b'#').for_each(|byte| *byte = 0xc3);
    let event = Object::parse(&bytes, &schema).unwrap();
    assert_eq!((event.key().name(), event.field(reason)), ("a\u{FFFD}", &b"b\xc3"[..]));
    assert_eq!(event.bytes(), &bytes);
}

#[test]
fn rejects_malformed_objects() {
    let scan = |bytes: &[u8]| scan(bytes, &NumberPaths::default()).map(|found| found.metadata);
    assert_eq!(scan(b"\x0a\x02\x0a\x05"), Err(ScanError::UnexpectedEnd));
    assert_eq!(scan(b"\x08\x01"), Err(ScanError::WrongType(Part::Metadata)));
    assert_eq!(scan(b"\x0a\0\x0a\0"), Err(ScanError::WrongType(Part::Metadata)));
    assert_eq!(scan(b"\x0a\x02\x08\x01"), Err(ScanError::WrongType(Part::Name)));
    assert_eq!(scan(b"\x0a\x03\x1a\x01\xff"), Err(ScanError::NotUtf8 { at: 4 }));
    assert_eq!(scan(b"\x0a\x04\x5a\x02\x08\x01"), Err(ScanError::WrongType(Part::Labels)));
    assert!(Object::parse(b"", &ObjectSchema::bare()).is_err(), "no name");
}

#[test]
fn labels_are_sorted_and_last_duplicate_wins() {
    let labels = [("b", "1"), ("a", "2"), ("b", "3")];
    let bytes = Message::default().nested(1, &metadata("a", "", "5", &labels)).into_bytes();
    let found = scan(&bytes, &NumberPaths::default()).unwrap();
    let labels: Vec<_> = found.labels.iter().map(|(k, v)| (&*k.value, &*v.value)).collect();
    assert_eq!(labels, [("a", "2"), ("b", "3")]);
}

#[test]
fn a_forwarded_object_is_identified_without_its_labels_and_shares_its_bytes() {
    let raw = bytes::Bytes::from(pod("41"));
    let object = Object::parse_shared(&raw, &ObjectSchema::identity()).unwrap();
    assert_eq!((object.key().as_str(), object.uid(), object.rv().get()), ("team/web-0", "uid-1", 41));
    assert_eq!((object.label("app"), object.bytes().as_ptr()), (None, raw.as_ptr()));
}
