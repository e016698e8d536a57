//! Says which label keys and values kube-apiserver accepts.

const MAX_WORD_BYTES: usize = 63;
const MAX_PREFIX_BYTES: usize = 253;

/// Whether `key` is a name, optionally after a DNS subdomain and `/`.
pub(super) fn is_key(key: &str) -> bool {
    let Some((prefix, name)) = key.split_once('/') else { return is_word(key) };
    prefix.len() <= MAX_PREFIX_BYTES && prefix.split('.').all(is_dns_label) && is_word(name)
}

pub(super) fn is_value(value: &str) -> bool {
    value.is_empty() || is_word(value)
}

/// Whether `text` has up to 63 alphanumerics, `-`, `_` and `.`, and starts and ends with an alphanumeric.
fn is_word(text: &str) -> bool {
    let is_edge = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = text.as_bytes();
    bytes.len() <= MAX_WORD_BYTES
        && is_edge(bytes.first())
        && is_edge(bytes.last())
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
}

/// Whether `text` has only lowercase alphanumerics and `-`, and starts and ends with an alphanumeric.
fn is_dns_label(text: &str) -> bool {
    let is_alphanumeric = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let bytes = text.as_bytes();
    bytes.first().is_some_and(is_alphanumeric)
        && bytes.last().is_some_and(is_alphanumeric)
        && bytes.iter().all(|byte| is_alphanumeric(byte) || *byte == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_a_name_and_at_most_one_prefix() {
        let prefixed = |bytes| format!("{}/a", "a".repeat(bytes));
        for key in ["a", "A_b.c-9", "example.com/Name", "0.1-a/x", &"a".repeat(63), &prefixed(253)] {
            assert!(is_key(key), "{key}");
        }
        for key in ["", "/", "/a", "a/", "A/b", "a..b/c", "a/b/c", "-a", &"a".repeat(64), &prefixed(254)] {
            assert!(!is_key(key), "{key}");
        }
    }

    #[test]
    fn values_are_words_or_empty() {
        for value in ["", "a", "a_B.c", &"a".repeat(63)] {
            assert!(is_value(value), "{value}");
        }
        for value in ["a.", "é", "a/b", &"a".repeat(64)] {
            assert!(!is_value(value), "{value}");
        }
    }
}
