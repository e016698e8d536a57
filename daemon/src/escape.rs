//! Spells out the characters that a terminal would obey or hide, in everything that weir prints or logs.

use std::borrow::Cow;

/// Whether a character does not print by itself, such as an escape, a line break or a change of writing direction.
pub fn is_invisible(character: char) -> bool {
    !matches!(character, ' '..='~') && character.escape_debug().len() > 1
}

/// The text on one line, with each [invisible](is_invisible) character spelled out, such as `\u{1b}` or `\n`. A backslash
/// stays, so a second call changes nothing.
pub fn line(text: &str) -> Cow<'_, str> {
    if !text.contains(is_invisible) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::new();
    for character in text.chars() {
        match is_invisible(character) {
            true => escaped.extend(character.escape_debug()),
            false => escaped.push(character),
        }
    }
    Cow::Owned(escaped)
}

/// Like [`line()`], but keeps the line breaks.
pub fn lines(text: &str) -> String {
    text.split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// JSON with the same meaning, in which each [invisible](is_invisible) character of a string has JSON's own escape.
/// serde_json escapes only those below the space.
pub fn json(text: String) -> String {
    let needs_escape = |character: char| character > '~' && is_invisible(character);
    if !text.contains(needs_escape) {
        return text;
    }
    let mut escaped = String::new();
    for character in text.chars() {
        if needs_escape(character) {
            escaped.extend(character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_and_format_characters_are_spelled_out() {
        for (raw, expected) in [
            ("\x1b[2J\x07", r"\u{1b}[2J\u{7}"),
            ("a\tb\r\n\0", r"a\tb\r\n\0"),
            ("\x7f\u{9b}", r"\u{7f}\u{9b}"),
            ("\u{202e}\u{2066}\u{200f}\u{61c}", r"\u{202e}\u{2066}\u{200f}\u{61c}"),
            ("\u{200b}\u{2028}e\u{301}", r"\u{200b}\u{2028}e\u{301}"),
            (r#"Zoë 日本 <b a="'">\"#, r#"Zoë 日本 <b a="'">\"#),
        ] {
            assert_eq!(line(raw), expected);
            assert_eq!(line(expected), expected);
        }
        assert_eq!(lines("a\r\n\nb\n"), "a\\r\n\nb\n");
    }
}
