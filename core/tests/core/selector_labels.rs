//! Tests the canonical form and matching of label selectors. `options_vectors.rs` has the invalid
//! selectors that were recorded.

use std::collections::BTreeMap;

use proptest::prelude::*;
use weir_core::selector::{LabelOperator, LabelSelector};

type Labels = BTreeMap<String, String>;

/// A model of a requirement, as a client might write it.
#[derive(Clone, Debug)]
enum Requirement {
    Present,
    Absent,
    Equal(&'static str, String),
    Unequal(String),
    Among(Vec<String>),
    NotAmong(Vec<String>),
    Above(u8),
    Below(u8),
}

fn format_requirement(key: &str, requirement: &Requirement) -> String {
    match requirement {
        Requirement::Present => key.to_owned(),
        Requirement::Absent => format!("! {key}"),
        Requirement::Equal(sign, value) => format!("{key} {sign}{value}"),
        Requirement::Unequal(value) => format!("{key}!= {value}"),
        Requirement::Among(values) => format!("{key} in ({})", values.join(" , ")),
        Requirement::NotAmong(values) => format!("{key}\tnotin({})", values.join(",")),
        Requirement::Above(bound) => format!("{key}>{bound}"),
        Requirement::Below(bound) => format!("{key} < {bound}"),
    }
}

fn model_matches(key: &str, requirement: &Requirement, labels: &Labels) -> bool {
    let value = labels.get(key);
    let number = value.and_then(|value| value.parse::<i64>().ok());
    match requirement {
        Requirement::Present => value.is_some(),
        Requirement::Absent => value.is_none(),
        Requirement::Equal(_, expected) => value == Some(expected),
        Requirement::Unequal(expected) => value != Some(expected),
        Requirement::Among(expected) => value.is_some_and(|value| expected.contains(value)),
        Requirement::NotAmong(expected) => value.is_none_or(|value| !expected.contains(value)),
        Requirement::Above(bound) => number.is_some_and(|number| number > i64::from(*bound)),
        Requirement::Below(bound) => number.is_some_and(|number| number < i64::from(*bound)),
    }
}

fn keys() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["a", "b", "in", "notin", "example.com/a"]).prop_map(str::to_owned)
}

fn values() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["", "a", "B-c.d_e", "in", "1", "10", "200", "007"]).prop_map(str::to_owned)
}

fn requirements() -> impl Strategy<Value = Requirement> {
    let lists = || prop::collection::vec(values(), 1..4);
    prop_oneof![
        Just(Requirement::Present),
        Just(Requirement::Absent),
        (prop::sample::select(vec!["=", "=="]), values())
            .prop_map(|(sign, value)| Requirement::Equal(sign, value)),
        values().prop_map(Requirement::Unequal),
        lists().prop_map(Requirement::Among),
        lists().prop_map(Requirement::NotAmong),
        any::<u8>().prop_map(Requirement::Above),
        any::<u8>().prop_map(Requirement::Below),
    ]
}

fn canonical(text: &str) -> String {
    LabelSelector::parse(text).unwrap_or_else(|error| panic!("{text}: {error}")).to_string()
}

#[test]
fn equivalent_spellings_have_one_canonical_form() {
    for (text, expected) in [
        (" \t\r\n", ""),
        ("b , a", "a,b"),
        ("a==x", "a=x"),
        ("a in (x)", "a=x"),
        ("a notin (x)", "a!=x"),
        ("a in ()", "a="),
        ("a in (x,,x,b)", "a in (,b,x)"),
        ("a=x,a in (x)", "a=x"),
        ("!in,notin", "!in,notin"),
        ("in in (in,notin)", "in in (in,notin)"),
        ("a>007", "a>7"),
        ("a\0=\0b\0", "a=b"),
        ("a \0,,,", "a"),
    ] {
        assert_eq!(canonical(text), expected, "{text:?}");
    }
    assert!(LabelSelector::parse(" ").unwrap().is_everything());
    assert!(!LabelSelector::parse("a").unwrap().is_everything());
}

#[test]
fn declines_stray_tokens_and_invalid_values() {
    for text in
        ["a in (b,-a)", "a in (b c)", "a in (b", "a in b", "a=(", "a=b c", "a b", "a,", "!", "a>", "a>-1"]
    {
        let message = LabelSelector::parse(text).expect_err(text).to_string();
        assert!(message.starts_with(&format!("invalid labelSelector {text:?}")), "{message}");
    }
}

#[test]
fn exposes_sorted_requirements() {
    let selector = LabelSelector::parse("b in (y,x),a=1,c>5").unwrap();
    let found: Vec<_> = selector
        .requirements()
        .iter()
        .map(|requirement| (requirement.key(), requirement.operator().clone()))
        .collect();
    assert_eq!(
        found,
        [
            ("a", LabelOperator::In(vec!["1".into()])),
            ("b", LabelOperator::In(vec!["x".into(), "y".into()])),
            ("c", LabelOperator::GreaterThan(5)),
        ]
    );
    assert_eq!((selector.exact("a"), selector.exact("b"), selector.exact("c")), (Some("1"), None, None));
}

proptest! {
    #[test]
    fn matching_agrees_with_model(
        modeled in prop::collection::vec((keys(), requirements()), 0..5),
        labels in prop::collection::btree_map(keys(), values(), 0..5),
    ) {
        let text = modeled.iter().map(|(key, requirement)| format_requirement(key, requirement)).collect::<Vec<_>>().join(",");
        let selector = LabelSelector::parse(&text).map_err(|error| TestCaseError::fail(format!("{text}: {error}")))?;
        let is_match = modeled.iter().all(|(key, requirement)| model_matches(key, requirement, &labels));
        prop_assert_eq!(selector.matches(|key| labels.get(key).map(String::as_str)), is_match, "{}", text);
        prop_assert_eq!(LabelSelector::parse(&selector.to_string()), Ok(selector));
    }
}
