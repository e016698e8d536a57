//! Tests that a Status has kube-apiserver's bytes in JSON and protobuf, and the same values in YAML.

use serde_json::Value;

use super::*;
use crate::resource_version::ResourceVersion;

fn rv(number: u64) -> ResourceVersion {
    ResourceVersion::new(number)
}

fn text(value: &Value) -> Cow<'static, str> {
    value.as_str().unwrap_or_default().to_owned().into()
}

/// Parses a Status from JSON.
fn parse(json: &str) -> Status {
    let value: Value = serde_json::from_str(json).unwrap();
    let cause = |value: &Value| Cause {
        reason: text(&value["reason"]),
        message: text(&value["message"]),
        field: text(&value["field"]),
    };
    let details = value.get("details").map(|details| Details {
        name: text(&details["name"]),
        group: text(&details["group"]),
        kind: text(&details["kind"]),
        uid: text(&details["uid"]),
        causes: details["causes"].as_array().into_iter().flatten().map(cause).collect(),
        retry_after_seconds: details["retryAfterSeconds"].as_u64().unwrap_or(0) as u32,
    });
    Status {
        code: value["code"].as_u64().unwrap() as u16,
        reason: text(&value["reason"]),
        message: text(&value["message"]),
        details,
        continue_token: value["metadata"]["continue"].as_str().map(str::to_owned),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The data was recorded from kube-apiserver's serializers: one Status per line, in JSON and protobuf.
#[test]
fn encodings_match_apiserver() {
    let mut count = 0;
    for line in include_str!("../../tests/data/statuses.jsonl").lines() {
        let recorded: Value = serde_json::from_str(line).unwrap();
        let input = recorded["in"].as_str().unwrap();
        let status = parse(input);
        assert_eq!(status.to_json(), recorded["json"].as_str().unwrap());
        assert_eq!(status.to_pretty_json(), recorded["pretty"].as_str().unwrap());
        assert_eq!(hex(&status.to_protobuf()), recorded["pb"].as_str().unwrap(), "{input}");
        let yaml: Value = serde_saphyr::from_str(&status.to_yaml()).expect(input);
        assert_eq!(yaml, serde_json::from_str::<Value>(&status.to_json()).unwrap());
        count += 1;
    }
    assert!(count > 150, "only {count} recorded statuses");
}

#[test]
fn yaml_quotes_strings_and_escapes_unprintable_characters() {
    let yaml = Status::too_many_requests("no: #\n\u{7f}\u{85}é", 1).to_yaml();
    let expected = r#"kind: "Status"
apiVersion: "v1"
metadata: {}
status: "Failure"
message: "no: #\n\u007f\u0085é"
reason: "TooManyRequests"
details: {"retryAfterSeconds":1}
code: 429
"#;
    assert_eq!(yaml, expected);
}

#[test]
fn error_bodies_match_apiserver() {
    let expired = "\"reason\":\"Expired\",\"code\":410}\n";
    for (status, body) in [
        (Status::unauthorized(), r#""message":"Unauthorized","reason":"Unauthorized","code":401}"#.to_owned() + "\n"),
        (
            Status::method_not_allowed(),
            r#""message":"the server does not allow this method on the requested resource","reason":"MethodNotAllowed","details":{},"code":405}"#.to_owned() + "\n",
        ),
        (
            Status::too_large_resource_version(rv(99), rv(42)),
            r#""message":"Timeout: Too large resource version: 99, current: 42","reason":"Timeout","details":{"causes":[{"reason":"ResourceVersionTooLarge","message":"Too large resource version"}],"retryAfterSeconds":1},"code":504}"#.to_owned() + "\n",
        ),
        (
            Status::beyond_resource_version(rv(99), rv(42)),
            r#""message":"Timeout: Too large resource version: 99, current: 42","reason":"Timeout","details":{"causes":[{"reason":"ResourceVersionTooLarge","message":"Too large resource version"}]},"code":504}"#.to_owned() + "\n",
        ),
        (
            Status::too_many_requests("storage is (re)initializing", 1),
            r#""message":"storage is (re)initializing","reason":"TooManyRequests","details":{"retryAfterSeconds":1},"code":429}"#.to_owned() + "\n",
        ),
        (
            Status::list_too_old(),
            format!("\"message\":\"The resourceVersion for the provided list is too old.\",{expired}"),
        ),
        (Status::watch_too_old(rv(5), rv(99)), format!("\"message\":\"too old resource version: 5 (99)\",{expired}")),
        (Status::unclassified("invalid shard selector: x"), "\"message\":\"invalid shard selector: x\",\"code\":500}\n".to_owned()),
    ] {
        let head = r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","#;
        assert_eq!(status.to_json(), format!("{head}{body}"));
    }
}

#[test]
fn expired_token_error_carries_a_new_token() {
    let status = Status::expired_token("default/nginx-0\0");
    let token = "eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6LTEsInN0YXJ0IjoiZGVmYXVsdC9uZ2lueC0wXHUwMDAwIn0";
    let json = status.to_json();
    let head = format!(
        "{{\"kind\":\"Status\",\"apiVersion\":\"v1\",\"metadata\":{{\"continue\":\"{token}\"}},\"status\":\"Failure\",\
         \"message\":\"The provided continue parameter is too old to display a consistent list result. You can start"
    );
    assert!(json.starts_with(&head), "{json}");
    assert!(
        json.ends_with("now may show up in the list.\",\"reason\":\"Expired\",\"code\":410}\n"),
        "{json}"
    );
    assert!(!json.contains("  "));
}

#[test]
fn encodes_watch_error_events() {
    let status = Status::watch_too_old(rv(5), rv(99));
    assert_eq!(
        status.to_watch_line(),
        "{\"type\":\"ERROR\",\"object\":{\"kind\":\"Status\",\"apiVersion\":\"v1\",\"metadata\":{},\"status\":\"Failure\",\
         \"message\":\"too old resource version: 5 (99)\",\"reason\":\"Expired\",\"code\":410}}\n"
    );
    let frame = status.to_watch_frame();
    let object = status.to_protobuf();
    assert_eq!(frame[..4], (frame.len() as u32 - 4).to_be_bytes());
    assert_eq!(&frame[4..11], b"\n\x05ERROR");
    assert_eq!(frame[11], 0x12);
    assert!(frame.ends_with(&object) && object.len() < 128);
    assert_eq!(frame[13..15], [0x0a, object.len() as u8]);
}

#[test]
fn retry_after_is_sent_only_if_positive() {
    assert_eq!(Status::too_many_requests("storage is (re)initializing", 7).retry_after_seconds(), Some(7));
    assert_eq!(Status::service_unavailable("x", 0).retry_after_seconds(), None);
    assert_eq!(Status::bad_request("x").retry_after_seconds(), None);
}
