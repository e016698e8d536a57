//! A string that is safe to print, whoever supplied it.

use std::fmt;

use serde::{Deserialize, Serialize};
use weir_daemon::escape;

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
        Self(escape::line(raw).into_owned())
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
    fn text_from_a_server_is_escaped_too() {
        let text: Text = serde_json::from_str(r#""\u001b]0;title\u0007""#).unwrap();
        assert_eq!(serde_json::to_string(&text).unwrap(), r#""\\u{1b}]0;title\\u{7}""#);
    }
}
