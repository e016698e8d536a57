//! Tests `shardSelector` parsing against a real kube-apiserver's results in `data/shard_selector.jsonl`: a
//! canonical form or an error.
//!
//! Two differences are intentional: weir accepts bounds with fewer than 16 digits, and its CEL syntax errors
//! share only their prefix with kube-apiserver's.

use serde_json::Value;
use weir_core::Status;
use weir_core::options::InvalidOption;
use weir_core::shard_selector::{ShardField, ShardSelector, ShardSelectorError};

const VECTORS: &str = include_str!("../data/shard_selector.jsonl");
const CEL: &str = "CEL parse error: ";

fn call(field: &str, start: &str, end: &str) -> String {
    format!("shardRange(object.metadata.{field}, '{start}', '{end}')")
}

fn error_message(text: &str) -> String {
    ShardSelector::parse(text).expect_err(text).to_string()
}

#[test]
fn parsing_matches_apiserver() {
    let vectors: Vec<Value> = VECTORS.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(vectors.len(), 139);
    for vector in &vectors {
        let parsed = ShardSelector::parse(vector["in"].as_str().unwrap());
        match (vector["canonical"].as_str(), vector["error"].as_str()) {
            (Some(canonical), None) => {
                assert_eq!(parsed.expect(canonical).to_string(), canonical, "{vector}");
            }
            (None, Some(CEL)) => assert!(parsed.unwrap_err().to_string().starts_with(CEL), "{vector}"),
            (None, Some(error)) => assert_eq!(parsed.unwrap_err().to_string(), error),
            _ => panic!("expected a canonical form or an error: {vector}"),
        }
    }
}

#[test]
fn short_bounds_are_padded_and_compared_numerically() {
    let parsed = ShardSelector::parse(&call("uid", "0x0", "0x00ff")).unwrap();
    assert_eq!(parsed.to_string(), call("uid", "0x0000000000000000", "0x00000000000000ff"));
    assert!(parsed.matches(0xfe) && !parsed.matches(0xff));
    assert_eq!(
        error_message(&call("uid", "0xff", "0x8")),
        "shard range start 0x00000000000000ff must be less than end 0x0000000000000008"
    );
    assert!(error_message(&call("uid", "0x0", "0xFF")).contains("invalid hex character \"F\""));
}

#[test]
fn matches_any_of_its_ranges() {
    let text = [("0x0", "0x10"), ("0x8", "0x20"), ("0xf000000000000000", "0x10000000000000000")]
        .map(|(start, end)| call("namespace", start, end))
        .join("||");
    let parsed = ShardSelector::parse(&text).unwrap();
    assert_eq!((parsed.field(), parsed.ranges().len()), (ShardField::Namespace, 3));
    for (hash, is_expected) in
        [(0, true), (0x1f, true), (0x20, false), (u64::MAX, true), (0xefff_ffff_ffff_ffff, false)]
    {
        assert_eq!(parsed.matches(hash), is_expected, "{hash:#x}");
    }
}

#[test]
fn depth_and_length_limits_match_apiserver() {
    let good = call("uid", "0x0", "0x1");
    let nested = |depth: usize| format!("{}{good}{}", "(".repeat(depth), ")".repeat(depth));
    assert!(ShardSelector::parse(&nested(248)).is_ok());
    assert!(error_message(&nested(249)).contains("recursion limit"));
    assert!(error_message(&"(".repeat(99_999)).contains("recursion limit"));
    let receiver = |members: usize| format!("x{}.{good}", ".a".repeat(members));
    assert!(ShardSelector::parse(&receiver(249)).is_ok());
    assert!(error_message(&receiver(250)).contains("recursion limit"));
    let added = |times: usize| format!("(a{}).{good}", "+a".repeat(times));
    assert!(ShardSelector::parse(&added(249)).is_ok());
    assert!(error_message(&added(250)).contains("recursion limit"));
    assert!(ShardSelector::parse(&format!("(a{}).{good}", "&&a".repeat(500))).is_ok());
    let full = call("uid", "0x0000000000000000", "0x8000000000000000");
    assert!(ShardSelector::parse(&vec![full.as_str(); 1290].join("||")).is_ok());
    assert!(error_message(&vec![full.as_str(); 1400].join("||")).contains("code point size exceeds limit"));
}

#[test]
fn double_negations_and_receivers_are_ignored() {
    let good = call("uid", "0x0", "0x1");
    for text in [
        format!("!!{good}"),
        format!("--{good}"),
        format!("-1.{good}"),
        format!("[1, 2,].{good}"),
        format!("{{'a': 1}}.{good}"),
        format!("a.B{{c: 1, `d`: 2,}}.{good}"),
        format!("b'\\xff'.{good}"),
    ] {
        assert!(ShardSelector::parse(&text).is_ok(), "{text}");
    }
    for text in [
        format!("!-{good}"),
        format!("1u - {good} 2"),
        format!("[?a].{good}"),
        format!("'\\ud800'.{good}"),
        format!("1e999.{good}"),
        format!("9223372036854775808.{good}"),
        format!("b'\\u0041'.{good}"),
        format!("(a).b{{}}.{good}"),
        format!("[a,,].{good}"),
        format!("f(a,).{good}"),
    ] {
        assert!(error_message(&text).starts_with(CEL), "{text}");
    }
    assert!(ShardSelector::parse(&format!("-9223372036854775808.{good}")).is_ok());
}

/// SH-03: the response is a 400 that names the problem, not a 500.
#[test]
fn invalid_selector_is_bad_request() {
    let status = Status::from(InvalidOption::from(ShardSelectorError::Empty));
    assert_eq!((status.code, status.reason.as_ref()), (400, "BadRequest"));
    assert!(status.message.starts_with("invalid shard selector: empty shard selector"));
}

#[test]
fn controller_uid_is_a_field_of_its_own() {
    let range = |field| call(field, "0x0000000000000000", "0x8000000000000000");
    let parsed = ShardSelector::parse(&range("controllerUID")).unwrap();
    assert!(parsed.is_by_controller() && !parsed.is_by_own_uid());
    assert_eq!(parsed.to_string(), range("controllerUID"));
    assert_ne!(parsed, ShardSelector::parse(&range("uid")).unwrap());
    for (first, second, own) in [("uid", "controllerUID", "uid"), ("controllerUID", "namespace", "namespace")]
    {
        let error = ShardSelector::parse(&format!("{} || {}", range(first), range(second))).unwrap_err();
        let fields = format!(r#"got "object.metadata.{own}" and "object.metadata.controllerUID""#);
        assert!(error.to_string().ends_with(&fields), "{error}");
    }
}
