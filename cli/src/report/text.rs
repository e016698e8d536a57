//! A string that is safe to print, whoever supplied it.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A string in which every character that does not print by itself is spelled out, such as `\u{1b}` for an
/// escape or `\u{202e}` for a change of writing direction.
///
/// Every string of a report has this type. Deserializing escapes too, so a command need not trust the server.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String")]
pub(crate) struct Text(String);

impl Text {
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<&str> for Text {
    fn from(raw: &str) -> Self {
        let mut text = String::with_capacity(raw.len());
        for character in raw.chars() {
            match character {
                // Keeping the backslash makes a second conversion change nothing.
                '\\' | '\'' | '"' => text.push(character),
                _ => text.extend(character.escape_debug()),
            }
        }
        Self(text)
    }
}

impl From<String> for Text {
    fn from(raw: String) -> Self {
        raw.as_str().into()
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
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
            assert_eq!(Text::from(raw).as_str(), expected);
            assert_eq!(Text::from(expected).as_str(), expected);
        }
    }

    #[test]
    fn text_from_a_server_is_escaped_too() {
        let text: Text = serde_json::from_str(r#""\u001b]0;title\u0007""#).unwrap();
        assert_eq!(serde_json::to_string(&text).unwrap(), r#""\\u{1b}]0;title\\u{7}""#);
    }
}
