//! Tests which list options are declined. `data/list_options.jsonl` has queries that a real kube-apiserver has
//! rejected: with 400 if it could not decode them, and with 422 for an invalid combination.

use serde_json::Value;
use weir_core::options::{InvalidOption, ListOptions};
use weir_core::query::Query;

const VECTORS: &str = include_str!("../data/list_options.jsonl");

fn parse_options(query: &str) -> Result<ListOptions, InvalidOption> {
    let mut options = ListOptions::decode(&Query::parse(query))?;
    options.validate()?;
    Ok(options)
}

#[test]
fn declines_options_that_apiserver_rejects() {
    assert_eq!(VECTORS.lines().count(), 68);
    for line in VECTORS.lines() {
        let vector: Value = serde_json::from_str(line).unwrap();
        let error = parse_options(vector["query"].as_str().unwrap()).expect_err(line);
        assert_eq!(matches!(error, InvalidOption::Combination(_)), vector["code"] == 422, "{line}");
    }
}

#[test]
fn accepts_options_that_apiserver_accepts() {
    for query in [
        "",
        "watch",
        "limit=-1",
        "limit=%2B5",
        "timeoutSeconds=-9223372036854775808",
        "watch=1&continue=x&resourceVersion=5",
        "watch=1&sendInitialEvents=false&resourceVersionMatch=NotOlderThan&resourceVersion=5",
        "resourceVersion=abc",
        "resourceVersionMatch=Exact&resourceVersion=00",
        "labelSelector=%zz&limit=1;limit=2",
        "labelSelector=in+in+(in,,)&fieldSelector=,,a%3Db,&nonsense=1",
    ] {
        parse_options(query).expect(query);
    }
}

#[test]
fn booleans_are_true_unless_zero_or_false() {
    for (query, is_watch) in [
        ("watch", true),
        ("watch=", true),
        ("watch=no", true),
        ("watch=00", true),
        ("watch=%20false", true),
        ("watch=0", false),
        ("watch=False", false),
        ("watch=FALSE", false),
        ("WATCH=1", false),
        ("watch=true&watch=false", true),
    ] {
        assert_eq!(parse_options(query).unwrap().watch, is_watch, "{query}");
    }
}
