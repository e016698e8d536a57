//! Tells which selectors differ only in their values, as those of a job runner do for each of its pods.
//!
//! It reads label, field and shard selectors alike, also invalid ones and those that were cut.

use std::hash::{Hash, Hasher};

/// A selector that hashes and compares without its values.
#[derive(Clone, Copy)]
pub(crate) struct Shape<'a>(pub(crate) &'a str);

/// One requirement of a selector.
struct Term<'a> {
    /// The key and the operator.
    head: &'a str,
    value: &'a str,
}

impl<'a> Shape<'a> {
    /// The keys and operators.
    pub(crate) fn heads(self) -> impl Iterator<Item = &'a str> {
        terms(self.0).map(|term| term.head)
    }
}

impl Hash for Shape<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.heads().for_each(|head| head.hash(state));
        self.heads().count().hash(state);
    }
}

/// For two selectors of one shape, the first with `*` for each value that differs. `None` if that changes nothing.
pub(crate) fn generalize(kept: &str, other: &str) -> Option<String> {
    let pairs = || terms(kept).zip(terms(other));
    if pairs().all(|(kept, other)| kept.value == other.value || kept.value == kept.wildcard()) {
        return None;
    }
    let terms = pairs().map(|(kept, other)| {
        [kept.head, if kept.value == other.value { kept.value } else { kept.wildcard() }].concat()
    });
    Some(terms.collect::<Vec<_>>().join(","))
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
            ("env in (a,b),!old,n==1", "env in (c),!old,n==2", Some("env in (*),!old,n==*")),
            (r"message=a\,b,type=é", "message=c,type=é", Some("message=*,type=é")),
            ("name=", "name=a", Some("name=*")),
        ] {
            assert!(Shape(kept).heads().eq(Shape(other).heads()), "{kept}");
            assert_eq!(generalize(kept, other).as_deref(), expected);
        }
    }

    #[test]
    fn keys_and_operators_belong_to_the_shape() {
        for (one, other) in [("a=1", "b=1"), ("a=1", "a!=1"), ("a=1", "a=1,b=1"), ("a", "!a"), ("", "a=")] {
            assert!(Shape(one).heads().ne(Shape(other).heads()), "{one}");
        }
    }
}
