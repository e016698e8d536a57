//! Parses a query string as Go's `net/url` does, which determines the parameters that kube-apiserver sees.
//!
//! kube-apiserver silently drops a pair that it cannot decode, even if it is a filter. The raw text of such
//! pairs is kept so that the request can be rejected instead.

use std::borrow::Cow;
use std::ops::Range;

use smallvec::SmallVec;

/// Go rejects a query with more pairs than this, and its callers then continue with an empty query.
const MAX_PAIRS: usize = 10_000;
/// The most pairs for which memory is reserved in advance, since separators alone make none.
const USUAL_PAIRS: usize = 16;

/// The decoded parameters of a query, in request order.
///
/// Go strings can hold invalid UTF-8. Here such bytes become U+FFFD and [`Query::is_utf8`] returns false.
/// kube-apiserver would see different values, so such a request must be delegated upstream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// All decoded names and values.
    text: String,
    pairs: Vec<Pair>,
    dropped: Vec<String>,
    has_invalid_utf8: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Pair {
    name: Range<usize>,
    value: Range<usize>,
}

impl Query {
    /// Parses a query string without its leading `?`. Never fails: see [`Query::dropped`].
    pub fn parse(raw: &str) -> Self {
        let pairs = 1 + memchr::memchr_iter(b'&', raw.as_bytes()).count();
        if pairs > MAX_PAIRS {
            return Self { dropped: vec![raw.to_owned()], ..Self::default() };
        }
        let mut query = Self {
            text: String::with_capacity(raw.len()),
            pairs: Vec::with_capacity(pairs.min(USUAL_PAIRS)),
            ..Self::default()
        };
        for text in raw.split('&').filter(|text| !text.is_empty()) {
            query.push(text);
        }
        query
    }

    /// The first value of a parameter. Later values are ignored.
    pub fn get(&self, name: &str) -> Option<&str> {
        let has_name = |pair: &&Pair| pair.name.len() == name.len() && self.text[pair.name.clone()] == *name;
        self.pairs.iter().find(has_name).map(|pair| &self.text[pair.value.clone()])
    }

    /// Whether the parameter is present, with or without a value.
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// All decoded names and values, including duplicates.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs.iter().map(|pair| (&self.text[pair.name.clone()], &self.text[pair.value.clone()]))
    }

    /// The raw text of the pairs that kube-apiserver silently drops.
    pub(crate) fn dropped(&self) -> impl Iterator<Item = &str> {
        self.dropped.iter().map(String::as_str)
    }

    /// Whether a dropped pair contains `name`, either literally or percent-encoded.
    pub fn drops(&self, name: &str) -> bool {
        self.dropped().any(|raw| raw.contains(name) || decode_lossy(raw).contains(name))
    }

    /// Whether all names and values are valid UTF-8, and so equal what kube-apiserver sees.
    pub(crate) fn is_utf8(&self) -> bool {
        !self.has_invalid_utf8
    }

    fn push(&mut self, text: &str) {
        let (name, value) = text.split_once('=').unwrap_or((text, ""));
        let pair = if memchr::memchr3(b';', b'%', b'+', text.as_bytes()).is_none() {
            Pair { name: self.append(name), value: self.append(value) }
        } else if !text.contains(';') && is_well_escaped(name) && is_well_escaped(value) {
            Pair { name: self.decode(name), value: self.decode(value) }
        } else {
            return self.dropped.push(text.to_owned());
        };
        self.pairs.push(pair);
    }

    fn decode(&mut self, text: &str) -> Range<usize> {
        let spaced = if text.contains('+') { Cow::from(text.replace('+', " ")) } else { Cow::from(text) };
        let bytes: SmallVec<u8, 128> = percent_encoding::percent_decode_str(&spaced).collect();
        let decoded = String::from_utf8_lossy(&bytes);
        self.has_invalid_utf8 |= matches!(decoded, Cow::Owned(_));
        self.append(&decoded)
    }

    fn append(&mut self, text: &str) -> Range<usize> {
        let start = self.text.len();
        self.text.push_str(text);
        start..self.text.len()
    }
}

/// The bytes to escape: all except the unreserved characters of RFC 3986.
const UNRESERVED: &percent_encoding::AsciiSet =
    &percent_encoding::NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Percent-encodes `text` for use as a query name, a query value or a path segment.
pub fn escape(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, UNRESERVED).to_string()
}

/// Whether two hex digits follow every `%`.
pub(crate) fn is_well_escaped(text: &str) -> bool {
    let bytes = text.as_bytes();
    memchr::memchr_iter(b'%', bytes)
        .all(|at| bytes.get(at + 1..at + 3).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)))
}

/// Decodes valid percent escapes and leaves invalid ones unchanged.
fn decode_lossy(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn pairs(raw: &str) -> Vec<(String, String)> {
        Query::parse(raw).pairs().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn first_value_wins_and_names_are_case_sensitive() {
        let query = Query::parse("watch=true&watch=false&WATCH=0&a");
        assert_eq!(query.get("watch"), Some("true"));
        assert_eq!(query.get("WATCH"), Some("0"));
        assert_eq!(query.get("a"), Some(""));
        assert!(query.has("a") && !query.has("b"));
    }

    #[test]
    fn decoding_matches_go() {
        assert_eq!(
            pairs("a=b+c%2Bd&&=x&e==f%3d&%61=%C3%A9"),
            [
                ("a".into(), "b c+d".into()),
                (String::new(), "x".into()),
                ("e".into(), "=f=".into()),
                ("a".into(), "é".into()),
            ]
        );
    }

    #[test]
    fn malformed_pairs_are_dropped_and_recorded() {
        let query = Query::parse("labelSelector=%zz&limit=1;limit=2&x=%&y=%4&shard%53elector=a%zz&ok=1");
        assert_eq!(query.pairs().collect::<Vec<_>>(), [("ok", "1")]);
        assert_eq!(query.dropped().count(), 5);
        assert!(query.drops("labelSelector") && query.drops("shardSelector") && !query.drops("ok"));
    }

    #[test]
    fn too_many_pairs_drop_the_whole_query() {
        let at_limit = vec!["a=1"; MAX_PAIRS].join("&");
        assert_eq!(Query::parse(&at_limit).pairs().count(), MAX_PAIRS);
        let over_limit = Query::parse(&format!("{at_limit}&shardSelector=x"));
        assert_eq!(over_limit.pairs().count(), 0);
        assert!(over_limit.drops("shardSelector"));
    }

    #[test]
    fn invalid_utf8_is_detected() {
        let query = Query::parse("a=%ff");
        assert_eq!(query.get("a"), Some("\u{fffd}"));
        assert!(!query.is_utf8() && Query::parse("a=%C3%A9").is_utf8());
    }

    proptest! {
        #[test]
        fn every_pair_is_kept_or_dropped(raw in "[a-c=&;%+0-9é]{0,40}") {
            let query = Query::parse(&raw);
            let pieces = raw.split('&').filter(|piece| !piece.is_empty()).count();
            prop_assert_eq!(query.pairs().count() + query.dropped().count(), pieces);
        }

        #[test]
        fn escaped_text_round_trips(name in "\\PC{1,10}", value in any::<String>()) {
            let query = Query::parse(&format!("{}={}", escape(&name), escape(&value)));
            prop_assert_eq!(query.pairs().collect::<Vec<_>>(), [(name.as_str(), value.as_str())]);
        }
    }
}
