//! Tells which selectors differ only in their values, as those of a job runner do for each of its pods.
//!
//! It reads label, field and shard selectors alike, also invalid ones and those that were cut.

use std::hash::{Hash, Hasher};

use weir_proxy::MAX_TEXT_BYTES;

/// A selector that hashes and compares without its values, and whatever the order of its terms. Go's clients take that order from a map.
#[derive(Clone, Copy)]
pub(crate) struct Shape<'a>(pub(crate) &'a str);

/// One requirement of a selector.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Term<'a> {
    /// The key and the operator.
    head: &'a str,
    value: &'a str,
}

impl<'a> Shape<'a> {
    /// The keys and operators.
    pub(crate) fn heads(self) -> impl ExactSizeIterator<Item = &'a str> {
        sorted_terms(self.0).into_iter().map(|term| term.head)
    }
}

impl Hash for Shape<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let heads = self.heads();
        heads.len().hash(state);
        heads.for_each(|head| head.hash(state));
    }
}

/// For two selectors of one shape, the first with `*` for each value that differs. `None` if that changes nothing.
pub(crate) fn generalize(kept: &str, other: &str) -> Option<String> {
    let pairs: Vec<_> = sorted_terms(kept).into_iter().zip(sorted_terms(other)).collect();
    if pairs.iter().all(|(kept, other)| kept.value == other.value || kept.value == kept.wildcard()) {
        return None;
    }
    let terms = pairs.iter().map(|(kept, other)| {
        [kept.head, if kept.value == other.value { kept.value } else { kept.wildcard() }].concat()
    });
    Some(terms.collect::<Vec<_>>().join(","))
}

/// The last term of a selector that may have been cut is left out, since it can end within its key.
fn sorted_terms(selector: &str) -> Vec<Term<'_>> {
    if selector.is_empty() {
        return Vec::new();
    }
    let mut terms: Vec<_> = terms(selector).collect();
    if terms.len() > 1 && selector.len() + char::MAX_LEN_UTF8 > MAX_TEXT_BYTES {
        terms.pop();
    }
    terms.sort_unstable();
    terms
}

impl Term<'_> {
    fn wildcard(&self) -> &'static str {
        if self.value.starts_with('(') { "(*)" } else { "*" }
    }
}

/// Splits at the commas that are neither in a set nor escaped.
fn terms(selector: &str) -> impl Iterator<Item = Term<'_>> {
    let mut is_in_set = false;
    let mut is_escaped = false;
    let is_separator = move |character| {
        let separates = character == ',' && !is_in_set && !is_escaped;
        is_in_set = character == '(' || (is_in_set && character != ')');
        is_escaped = character == '\\' && !is_escaped;
        separates
    };
    selector.split(is_separator).map(|term| {
        let rest = term.trim_start_matches(|character| !matches!(character, '=' | '<' | '>' | '('));
        let value = rest.trim_start_matches(['=', '<', '>']);
        Term { head: &term[..term.len() - value.len()], value }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_values_that_differ_become_wildcards() {
        for (kept, other, expected) in [
            ("kind=Pod,name=a", "kind=Pod,name=b", Some("kind=Pod,name=*")),
            ("kind=Pod,name=*", "kind=Pod,name=c", None),
            ("app!=web", "app!=web", None),
            ("name=a,kind=Pod", "kind=Pod,name=b", Some("kind=Pod,name=*")),
            ("env in (a,b),!old,n==1", "env in (c),!old,n==2", Some("!old,env in (*),n==*")),
            (r"message=a\,b,type=é", "message=c,type=é", Some("message=*,type=é")),
            ("name=", "name=a", Some("name=*")),
        ] {
            assert!(Shape(kept).heads().eq(Shape(other).heads()), "{kept}");
            assert_eq!(generalize(kept, other).as_deref(), expected);
        }
    }

    #[test]
    fn selectors_that_were_cut_at_different_places_have_one_shape() {
        let [one, other] = [240, 245].map(|length| {
            format!("run={},!done-by-a-worker", "x".repeat(length))[..MAX_TEXT_BYTES].to_owned()
        });
        assert!(Shape(&one).heads().eq(Shape(&other).heads()));
        assert_eq!(generalize(&one, &other).as_deref(), Some("run=*"));
    }

    #[test]
    fn keys_and_operators_belong_to_the_shape() {
        for (one, other) in [("a=1", "b=1"), ("a=1", "a!=1"), ("a=1", "a=1,b=1"), ("a", "!a"), ("", "a=")] {
            assert!(Shape(one).heads().ne(Shape(other).heads()), "{one}");
        }
    }
}
