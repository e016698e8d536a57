//! Finds the bearer token in an `Authorization` header, by kube-apiserver's rules.

/// The token that kube-apiserver would authenticate. `None` if it would find none, and so treat the request as
/// anonymous.
///
/// White space around the header, the scheme's case and everything after the second word do not count. Words are
/// separated by exactly one space.
pub fn bearer_token(authorization: &[u8]) -> Option<&[u8]> {
    let (scheme, rest) = trim(authorization).split_first_chunk::<7>()?;
    let token = &rest[..memchr::memchr(b' ', rest).unwrap_or(rest.len())];
    (scheme.eq_ignore_ascii_case(b"bearer ") && !token.is_empty()).then_some(token)
}

/// Removes Unicode white space from both ends. A header need not be UTF-8.
fn trim(text: &[u8]) -> &[u8] {
    if [text.first(), text.last()].into_iter().flatten().all(u8::is_ascii_graphic) {
        return text;
    }
    let head = text.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let text = &text[head.len() - head.trim_start().len()..];
    let tail = text.utf8_chunks().last().filter(|chunk| chunk.invalid().is_empty());
    let tail = tail.map_or("", |chunk| chunk.valid());
    &text[..text.len() - (tail.len() - tail.trim_end().len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_the_second_word_of_the_trimmed_header() {
        for header in
            ["Bearer t", "bEARER t", "Bearer t u v", "\t Bearer t\t", "\u{a0}Bearer t\u{85}\u{3000}"]
        {
            assert_eq!(bearer_token(header.as_bytes()), Some(&b"t"[..]), "{header:?}");
        }
        for header in ["", " ", "Bearer", "Bearer ", "Bearer  t", "Bearer\tt", "Bearer \u{a0}", "Basic t"] {
            assert_eq!(bearer_token(header.as_bytes()), None, "{header:?}");
        }
        assert_eq!(bearer_token(b"Bearer t\t u"), Some(&b"t\t"[..]));
        assert_eq!(bearer_token(b"Bearer t\xa0"), Some(&b"t\xa0"[..]));
        assert_eq!(bearer_token(b"Bearer \xff\xc2\xa0"), Some(&b"\xff"[..]));
    }
}
