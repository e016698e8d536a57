//! Encodes JSON byte for byte like Go, which also escapes `<`, `>`, `&`, U+2028 and U+2029.

use std::fmt::Write;

use serde::{Serialize, Serializer};

use super::tree::Node;

const ENCODING: &str = "strings, numbers, lists and maps with string keys are valid JSON";

/// Encodes `value` without whitespace.
pub(crate) fn to_go_json(value: &impl Serialize) -> String {
    escape_html(&serde_json::to_string(value).expect(ENCODING))
}

/// Encodes `node`, indented by two spaces per level. Empty containers stay on one line.
pub(super) fn to_pretty_go_json(node: &Node<'_>) -> String {
    escape_html(&serde_json::to_string_pretty(node).expect(ENCODING))
}

fn escape_html(json: &str) -> String {
    escape(json, |character| matches!(character, '<' | '>' | '&' | '\u{2028}' | '\u{2029}'))
}

/// Writes some characters as `\uXXXX`. They must be below U+10000, and occur only inside strings.
pub(super) fn escape(json: &str, needs_escape: impl Fn(char) -> bool) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if needs_escape(character) {
            write!(escaped, "\\u{:04x}", u32::from(character)).expect("writing to a String cannot fail");
        } else {
            escaped.push(character);
        }
    }
    escaped
}

impl Serialize for Node<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Text(text) => serializer.serialize_str(text),
            Self::Number(number) => serializer.serialize_u32(*number),
            Self::List(nodes) => serializer.collect_seq(nodes),
            Self::Map(pairs) => serializer.collect_map(pairs.iter().map(|(key, node)| (*key, node))),
        }
    }
}
