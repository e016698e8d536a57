//! Runs the fuzz checks on the seeds, on random sequences of valid tokens, and on valid input with a few
//! bytes mutated.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use weir_core::ResourceVersion;
use weir_core::continue_token::{ContinueToken, KeySpelling};
use weir_core::protobuf::Message;

use super::{continue_token, protobuf, request_info, seeds, selectors, shard_selector};

/// Fragments of request targets.
const PARTS: [&str; 20] = [
    "api",
    "apis",
    "v1",
    "watch",
    "namespaces",
    "a",
    "",
    "..",
    ".",
    "status",
    "pods",
    "%2e",
    "a%2fb",
    "proxy",
    "%zz",
    "b%20",
    "?watch=1",
    "?fieldSelector=metadata.name%3Dx",
    "&",
    "é",
];

/// Tokens of shard selectors and of the rest of CEL.
const WORDS: [&str; 40] = [
    "shardRange(",
    "object.metadata.uid",
    "object.metadata.namespace",
    "'0x0'",
    "'0x8000000000000000'",
    ",",
    ")",
    "(",
    "||",
    " ",
    "&&",
    "!",
    "-",
    "1",
    "1u",
    "0x1",
    "1.5e3",
    ".",
    "a",
    "in",
    "true",
    "null",
    "[",
    "]",
    "{",
    "}",
    ":",
    "?",
    "'",
    "\"\"\"",
    "r'",
    "b'",
    "\\x41",
    "\\",
    "//",
    "\n",
    "`m`",
    "é",
    "\0",
    "namespace",
];

#[test]
fn seeds_are_rejected_or_round_trip() {
    seeds::check("request_info", request_info::check);
    seeds::check("selectors", selectors::check);
    seeds::check("shard_selector", shard_selector::check);
    seeds::check("continue_token", continue_token::check);
    seeds::check("protobuf", protobuf::check);
}

/// Generates up to three byte replacements.
fn changes() -> impl Strategy<Value = Vec<(Index, u8)>> {
    vec((any::<Index>(), any::<u8>()), 0..4)
}

fn changed(mut bytes: Vec<u8>, changes: &[(Index, u8)]) -> Vec<u8> {
    for (at, byte) in changes {
        let at = at.index(bytes.len());
        bytes[at] = *byte;
    }
    bytes
}

/// A Pod with every metadata field that the scanner reads, and a few selectable fields.
fn pod(name: &str) -> Message {
    let label = Message::default().text(1, "app").text(2, "web");
    let metadata =
        Message::default().text(1, name).text(2, "").text(3, "team").text(5, "uid-1").text(6, "41");
    let metadata = metadata.nested(8, &Message::default().number(1, 1)).nested(11, &label);
    let spec = Message::default().text(3, "Always").text(10, "n1").number(11, 1);
    Message::default().nested(1, &metadata).nested(2, &spec).nested(3, &Message::default().text(1, "Running"))
}

/// A PodList with every list metadata field.
fn pods(count: usize) -> Vec<u8> {
    let shard = Message::default().text(1, "s");
    let metadata = Message::default().text(1, "").text(2, "41").text(3, "abc").number(4, 7).nested(5, &shard);
    let list = (0..count).fold(Message::default().nested(1, &metadata), |list, number| {
        list.nested(2, &pod(&format!("web-{number}")))
    });
    list.enveloped(&Message::type_meta("v1", "PodList"))
}

/// An `ADDED` watch frame.
fn added() -> Vec<u8> {
    let object = pod("web-0").enveloped(&Message::type_meta("v1", "Pod"));
    let raw = Message::default().bytes(1, &object);
    let event = Message::default().text(1, "ADDED").nested(2, &raw).into_bytes();
    [&u32::try_from(event.len()).unwrap().to_be_bytes()[..], &event].concat()
}

proptest! {
    #[test]
    fn random_text(text in "\\PC{0,60}") {
        for check in [request_info::check, selectors::check, shard_selector::check, continue_token::check] {
            check(text.as_bytes());
        }
    }

    #[test]
    fn random_protobuf_bytes(bytes in vec(any::<u8>(), 0..96)) {
        protobuf::check(&bytes);
    }

    #[test]
    fn random_request_paths(method in select(&["GET", "POST", "DELETE", "get"][..]), parts in vec(select(&PARTS[..]), 0..8), is_apis: bool) {
        let prefix = if is_apis { "/apis/g/v1/" } else { "/api/v1/" };
        request_info::check(format!("{method} {prefix}{}", parts.join("/")).as_bytes());
    }

    #[test]
    fn random_label_and_field_selectors(labels in "[ab/(),=!<>inot \\t\0é'-]{0,20}", fields in r"[ab=!\\, ]{0,20}") {
        selectors::check(labels.as_bytes());
        selectors::check(fields.as_bytes());
    }

    #[test]
    fn random_cel_tokens(words in vec(select(&WORDS[..]), 0..20)) {
        shard_selector::check(words.concat().as_bytes());
    }

    #[test]
    fn mutated_shard_selectors(changes in changes()) {
        let text = "shardRange(object.metadata.uid, '0x0', \"0x10\") || shardRange(object.metadata.uid,'0x20','0x8000000000000000')";
        shard_selector::check(&changed(text.into(), &changes));
    }

    #[test]
    fn random_continue_token_json(json in "[\\[\\]{}\",:\\\\a-z0-9 .eu-]{0,30}") {
        continue_token::check(json.as_bytes());
    }

    #[test]
    fn mutated_continue_tokens(key in "[a-z0-9.]{1,8}x(/[a-z0-9]{1,8})?", number in 1..=i64::MAX as u64, changes in changes(), is_inside: bool) {
        let token = ContinueToken::after(&key, ResourceVersion::new(number)).encode(KeySpelling::Slash);
        let bytes = if is_inside { BASE64_URL_SAFE_NO_PAD.decode(token).unwrap() } else { token.into_bytes() };
        continue_token::check(&changed(bytes, &changes));
    }

    #[test]
    fn mutated_protobuf_messages(kind in 0..3, changes in changes()) {
        let message = match kind {
            0 => pod("web-0").into_bytes(),
            1 => pods(3),
            _ => added(),
        };
        protobuf::check(&changed(message, &changes));
    }
}
