//! Tests that the JSON list parser gives the same result however the body is chunked.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::resource_version::ResourceVersion;

fn read(chunks: &[&[u8]]) -> Result<(Vec<String>, ListEnvelope), ListError> {
    let mut reader = JsonReader::default();
    let mut items = Vec::new();
    for chunk in chunks {
        reader.push(chunk);
        while let Some(item) = reader.next_item()? {
            items.push(String::from_utf8(item.to_vec()).unwrap());
        }
    }
    Ok((items, reader.finish()?))
}

const BUILT_IN: &str = r#"{"kind":"PodList","apiVersion":"v1","metadata":{"resourceVersion":"10","continue":"abc","remainingItemCount":7,"shardInfo":{"selector":"s"}},"items":[{"metadata":{"name":"a]}\"","k":[{}]}},{}]}
"#;
const CUSTOM: &str = r#"{"apiVersion":"e.com/v1","items":[{"apiVersion":"e.com/v1","kind":"Foo"}],"kind":"FooList","metadata":{"continue":"","resourceVersion":"10"}}
"#;

#[test]
fn parses_built_in_and_custom_key_order() {
    let (items, envelope) = read(&[BUILT_IN.as_bytes()]).unwrap();
    assert_eq!(items, [r#"{"metadata":{"name":"a]}\"","k":[{}]}}"#, "{}"]);
    assert_eq!(
        envelope,
        ListEnvelope {
            kind: "PodList".into(),
            api_version: "v1".into(),
            resource_version: ResourceVersion::new(10),
            continue_token: Some("abc".into()),
            remaining_item_count: Some(7),
            shard_selector: Some("s".into()),
            has_unknown_fields: false,
        }
    );
    let (items, envelope) = read(&[CUSTOM.as_bytes()]).unwrap();
    assert_eq!(items, [r#"{"apiVersion":"e.com/v1","kind":"Foo"}"#]);
    assert_eq!(
        (envelope.kind.as_str(), envelope.continue_token, envelope.has_unknown_fields),
        ("FooList", None, false)
    );
}

#[test]
fn en03_unknown_list_fields_are_detected() {
    for (list, has_unknown_fields) in [
        (r#"{"items":[],"metadata":{"resourceVersion":"1","selfLink":"/x"}}"#, false),
        (r#"{"items":[],"metadata":{"resourceVersion":"1","summary":{"a":[1]}}}"#, true),
        (r#"{"items":[],"metadata":{"resourceVersion":"1"},"summary":1}"#, true),
    ] {
        assert_eq!(read(&[list.as_bytes()]).unwrap().1.has_unknown_fields, has_unknown_fields, "{list}");
    }
}

#[test]
fn leading_metadata_is_parsed_before_items() {
    let mut reader = JsonReader::default();
    reader.push(&BUILT_IN.as_bytes()[..140]);
    assert!(reader.next_item().unwrap().is_none());
    assert_eq!(reader.envelope.resource_version, ResourceVersion::new(10));
}

#[test]
fn null_items_is_an_empty_list() {
    let (items, _) = read(&[br#" { "items" : null , "metadata" : { "resourceVersion" : "1" } } "#]).unwrap();
    assert!(items.is_empty());
}

#[test]
fn truncation_is_detected_at_every_offset() {
    for body in [BUILT_IN, CUSTOM] {
        for end in 0..body.len() - 1 {
            let error = read(&[&body.as_bytes()[..end]]).unwrap_err();
            assert!(matches!(error, ListError::Cut { at } if at == end as u64), "{end}: {error}");
        }
    }
}

#[test]
fn rejects_malformed_lists() {
    let unexpected = |body: &str| match read(&[body.as_bytes()]) {
        Err(ListError::Unexpected { at }) => Some(at),
        _ => None,
    };
    for (body, at) in [
        ("[]", 0),
        ("{\"items\":[1]}", 10),
        ("{\"items\":[{},]}", 13),
        ("{\"items\":[{}}", 12),
        ("{\"items\":[{}],}", 14),
        ("{items:1}", 1),
        ("{\"a\" 1}", 5),
        ("{\"items\":[],\"metadata\":{\"resourceVersion\":\"1\"}} x", 48),
        ("{\"items\":[{\"a\":\"\u{1}\"}]}", 16),
    ] {
        assert_eq!(unexpected(body), Some(at), "{body}");
    }
    let error_of = |body: &str| read(&[body.as_bytes()]).unwrap_err();
    assert!(matches!(error_of(r#"{"items":{}}"#), ListError::Envelope { field: "items", .. }));
    assert!(matches!(error_of(r#"{"items":[],"items":[]}"#), ListError::Items));
    assert!(matches!(error_of(r#"{"kind":"Status","metadata":{"resourceVersion":"1"}}"#), ListError::Items));
    assert!(matches!(error_of(r#"{"items":[],"metadata":{}}"#), ListError::NoResourceVersion));
    assert!(matches!(error_of(r#"{"items":[]}"#), ListError::NoResourceVersion));
    assert!(matches!(error_of(r#"{"kind":5,"items":[]}"#), ListError::Envelope { field: "kind", .. }));
    assert!(matches!(error_of(r#"{"x":{]},"items":[]}"#), ListError::Envelope { .. }));
}

#[test]
fn rejects_oversized_value() {
    let mut reader = JsonReader::default();
    reader.push(br#"{"items":[{"a":""#);
    let chunk = vec![b'x'; 8 << 20];
    let result = (0..5).try_for_each(|_| {
        reader.push(&chunk);
        reader.next_item().map(|item| assert!(item.is_none()))
    });
    assert!(matches!(result, Err(ListError::TooLong { at: 10 })));
}

fn body(is_custom: bool, items: &[Value]) -> String {
    let version = json!({ "resourceVersion": "5" });
    let items = Value::from(items);
    if is_custom {
        format!("{{\"apiVersion\":\"g/v1\",\"items\":{items},\"kind\":\"L\",\"metadata\":{version}}}\n")
    } else {
        format!("{{\"kind\":\"L\",\"apiVersion\":\"v1\",\"metadata\":{version},\"items\":{items}}}\n")
    }
}

proptest! {
    #[test]
    fn result_is_independent_of_chunking(
        is_custom in any::<bool>(),
        texts in proptest::collection::vec("[a-z{}\\[\\]\\\\\",:é]{0,20}", 0..6),
        cuts in proptest::collection::vec(any::<proptest::sample::Index>(), 0..12),
    ) {
        let items: Vec<_> = texts.iter().map(|text| json!({ text: [text, { "x": text }], "n": -1.5e3 })).collect();
        let body = body(is_custom, &items);
        let mut cuts: Vec<_> = cuts.iter().map(|cut| cut.index(body.len())).collect();
        cuts.extend([0, body.len()]);
        cuts.sort_unstable();
        let chunks: Vec<_> = cuts.windows(2).map(|pair| &body.as_bytes()[pair[0]..pair[1]]).collect();
        let (read_items, envelope) = read(&chunks).unwrap();
        prop_assert_eq!(read_items, items.iter().map(Value::to_string).collect::<Vec<_>>());
        prop_assert_eq!(envelope, read(&[body.as_bytes()]).unwrap().1);
    }

    #[test]
    fn never_panics(chunks in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..20), 0..6)) {
        let chunks: Vec<_> = chunks.iter().map(Vec::as_slice).collect();
        let _ = read(&chunks);
    }

    /// Random tokens reach deeper parser states than random bytes do.
    #[test]
    fn never_panics_on_random_tokens(tokens in proptest::collection::vec(proptest::sample::select(&[
        "{", "}", "[", "]", ",", ":", "\"items\":[", "\"a\":", "\"\\", "\"", "null", "1.5", " ",
        "\"metadata\":{\"resourceVersion\":\"1\"}",
    ][..]), 0..20)) {
        let chunks: Vec<_> = tokens.iter().map(|token| token.as_bytes()).collect();
        let whole = tokens.concat();
        prop_assert_eq!(read(&chunks).ok(), read(&[whole.as_bytes()]).ok());
    }
}
