//! Encodes a Status as YAML: one line for each field, with its value in JSON, which YAML includes.

use super::json::{escape, to_go_json};
use super::tree::Node;

/// Encodes the fields of a document.
pub(super) fn of_fields(fields: &[(&str, Node<'_>)]) -> String {
    let lines = fields.iter().map(|(key, value)| format!("{key}: {}\n", to_go_json(value)));
    escape(&lines.collect::<String>(), is_unprintable)
}

/// Whether JSON allows the character in a string, but YAML rejects it or takes it for a line break.
fn is_unprintable(character: char) -> bool {
    matches!(character, '\u{7f}'..='\u{9f}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}
