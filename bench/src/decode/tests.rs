//! Tests of list and event decoding, in both formats and across chunk boundaries.

use bytes::Bytes;
use weir_core::{ObjectKey, ResourceVersion};

use super::{DecodeError, DecodedItem, DecodedList, DecodedObject, Event, EventCache, EventKind};

fn item(namespace: &str, name: &str, rv: u64) -> DecodedItem {
    DecodedItem { key: ObjectKey::new(namespace, name), rv: ResourceVersion::new(rv) }
}

/// Encodes a length-delimited field.
fn field(number: u8, value: &[u8]) -> Vec<u8> {
    let mut bytes = vec![number << 3 | 2];
    let mut length = value.len();
    while length >= 0x80 {
        bytes.push(length as u8 | 0x80);
        length >>= 7;
    }
    bytes.push(length as u8);
    bytes.extend_from_slice(value);
    bytes
}

fn protobuf_list() -> Vec<u8> {
    let metadata = [field(1, b"a"), field(3, b"ns"), field(5, b"uid"), field(6, b"7")].concat();
    let spec = vec![b'x'; 300];
    let object = [field(1, &metadata), field(2, &spec)].concat();
    // A varint field (remainingItemCount), which must be skipped.
    let list_metadata = [field(2, b"9"), field(3, b"token"), vec![4 << 3, 5]].concat();
    let list = [field(1, &list_metadata), field(2, &object)].concat();
    let kind = [field(1, b"v1"), field(2, b"PodList")].concat();
    [b"k8s\0".to_vec(), field(1, &kind), field(2, &list)].concat()
}

#[test]
fn lists_are_read_from_json_and_protobuf_alike() {
    let json = r#"{"kind":"PodList","metadata":{"resourceVersion":"9","continue":"token"},
        "items":[{"metadata":{"name":"a","namespace":"ns","resourceVersion":"7","uid":"u"},"spec":{}}]}"#;
    let read = DecodedList::parse(json.as_bytes()).unwrap();
    assert_eq!(read.items, [item("ns", "a", 7)]);
    assert_eq!((read.rv, read.next.as_str()), (ResourceVersion::new(9), "token"));
    assert_eq!(DecodedList::parse(&protobuf_list()).unwrap(), read);
}

#[test]
fn an_empty_list_has_null_or_no_items() {
    for items in [r#","items":null"#, r#","items":[]"#, ""] {
        let json = format!(r#"{{"metadata":{{"resourceVersion":"9"}}{items}}}"#);
        assert!(DecodedList::parse(json.as_bytes()).unwrap().items.is_empty());
    }
}

#[test]
fn truncated_response_is_an_error_at_every_length() {
    let whole = protobuf_list();
    for length in 5..whole.len() {
        assert!(DecodedList::parse(&whole[..length]).is_err(), "{length} of {}", whole.len());
    }
    assert!(DecodedList::parse(br#"{"metadata":{"resourceVersion":"9"},"items":[{"#).is_err());
}

#[test]
fn objects_expose_their_selectable_attributes() {
    let json = r#"{"metadata":{"name":"a","namespace":"n","resourceVersion":"3","uid":"u","labels":{"tier":"x"}},
        "spec":{"nodeName":"node-1"}}"#;
    let read = DecodedObject::parse(json.as_bytes()).unwrap();
    assert_eq!((read.uid.as_str(), read.node.as_str(), read.tier.as_str()), ("u", "node-1", "x"));
}

#[test]
fn events_are_decoded_across_chunk_boundaries() {
    let text = concat!(
        r#"{"type":"ADDED","object":{"metadata":{"name":"a","namespace":"n","resourceVersion":"3","annotations":{"bench.weir.dev/due":"42"}}}}"#,
        "\n",
        r#"{"type":"BOOKMARK","object":{"metadata":{"resourceVersion":"4","annotations":{"k8s.io/initial-events-end":"true"}}}}"#,
        "\n",
        r#"{"type":"ERROR","object":{"kind":"Status","message":"too old","code":410}}"#,
        "\n",
    );
    let event_cache = EventCache::default();
    let events: Vec<_> = text.lines().map(|line| event_cache.read(&Bytes::from(line)).unwrap()).collect();
    let kinds: Vec<_> = events.iter().map(|event| event.kind.clone()).collect();
    let error = EventKind::Error("too old".to_owned());
    assert_eq!(kinds, [EventKind::Added, EventKind::Bookmark { ends_initial: true }, error]);
    assert_eq!((events[0].due_nanos, events[1].rv), (Some(42), ResourceVersion::new(4)));
}

#[test]
fn cache_distinguishes_different_lines() {
    let event_cache = EventCache::default();
    let line = |rv: u32| {
        let line = format!(
            r#"{{"type":"MODIFIED","object":{{"metadata":{{"name":"a","resourceVersion":"{rv}"}}}}}}"#
        );
        Bytes::from(line)
    };
    for rv in (1..200).chain(1..200) {
        assert_eq!(event_cache.read(&line(rv)).unwrap().rv, ResourceVersion::new(rv.into()));
    }
    let unknown = Event::parse(br#"{"type":"MOVED","object":{"metadata":{}}}"#);
    assert!(matches!(unknown, Err(DecodeError::EventType(_))));
}

#[test]
fn inherited_annotations_do_not_count_as_a_delivery() {
    let event_cache = EventCache::default();
    let line = |rv: u32| {
        let annotations = r#""bench.weir.dev/due":"42","bench.weir.dev/number":"7""#;
        let metadata = format!(r#""name":"a","resourceVersion":"{rv}","annotations":{{{annotations}}}"#);
        Bytes::from(format!(r#"{{"type":"MODIFIED","object":{{"metadata":{{{metadata}}}}}}}"#))
    };
    assert_eq!(event_cache.read(&line(3)).unwrap().due_nanos, Some(42));
    assert_eq!(event_cache.read(&line(4)).unwrap().due_nanos, None);
    // The first event again, as a lagging watcher receives it.
    assert_eq!(event_cache.read(&line(3)).unwrap().due_nanos, Some(42));
}
