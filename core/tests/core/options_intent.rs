//! Tests the intent of lists, watches and gets for combinations of `resourceVersion`, `resourceVersionMatch`,
//! `limit`, `continue` and `sendInitialEvents`.

use std::time::Duration;

use weir_core::ResourceVersion;
use weir_core::continue_token::{ContinueToken, KeySpelling, TokenError};
use weir_core::options::{
    Freshness, GetIntent, InvalidOption, ListAt, ListIntent, ListOptions, ListScope, PageLimit, PathForm,
    WatchIntent, WatchTimeout, request_timeout,
};
use weir_core::query::Query;

const ANY: ListAt = ListAt::Latest(Freshness::Any);
const CONSISTENT: ListAt = ListAt::Latest(Freshness::Consistent);

fn options(query: &str) -> ListOptions {
    let mut options = ListOptions::decode(&Query::parse(query)).expect("the query decodes");
    options.validate().expect(query);
    options
}

fn list(query: &str) -> ListIntent {
    options(query).list_intent(ListScope::Collection).expect("the resourceVersion is valid")
}

fn since(number: u64) -> Freshness {
    Freshness::NotOlderThan(ResourceVersion::new(number))
}

#[test]
fn list_options_map_to_intents() {
    let exactly = |number| ListAt::Exact(ResourceVersion::new(number));
    for (query, at, limit) in [
        ("", CONSISTENT, 0),
        ("limit=5", CONSISTENT, 5),
        ("resourceVersion=0", ANY, 0),
        ("resourceVersion=0&limit=5", ANY, 0),
        ("resourceVersion=0&resourceVersionMatch=NotOlderThan&limit=5", ANY, 0),
        ("resourceVersion=7", ListAt::Latest(since(7)), 0),
        ("resourceVersion=7&limit=-3", ListAt::Latest(since(7)), 0),
        ("resourceVersion=7&limit=5", exactly(7), 5),
        ("resourceVersion=7&resourceVersionMatch=Exact", exactly(7), 0),
        ("resourceVersion=7&resourceVersionMatch=Exact&limit=5", exactly(7), 5),
        ("resourceVersion=7&resourceVersionMatch=NotOlderThan&limit=5", ListAt::Latest(since(7)), 5),
        ("resourceVersion=00", ANY, 0),
        ("resourceVersion=00&limit=5", CONSISTENT, 5),
        ("resourceVersion=00&resourceVersionMatch=Exact", CONSISTENT, 0),
        ("resourceVersion=00&resourceVersionMatch=NotOlderThan&limit=5", ANY, 5),
    ] {
        assert_eq!(list(query), ListIntent { at, limit: PageLimit::new(limit) }, "{query}");
    }
}

#[test]
fn limit_does_not_make_a_single_object_list_exact() {
    for (query, at) in [
        ("resourceVersion=7&limit=5", ListAt::Stored(ResourceVersion::new(7))),
        ("resourceVersion=7", ListAt::Latest(since(7))),
        ("resourceVersion=7&limit=0", ListAt::Latest(since(7))),
        ("resourceVersion=7&limit=5&resourceVersionMatch=NotOlderThan", ListAt::Latest(since(7))),
        ("resourceVersion=00&limit=5", ANY),
        ("resourceVersion=7&limit=5&resourceVersionMatch=Exact", ListAt::Exact(ResourceVersion::new(7))),
    ] {
        assert_eq!(options(query).list_intent(ListScope::Object).unwrap().at, at, "{query}");
    }
}

#[test]
fn a_continue_token_allows_only_resource_version_zero() {
    let token = ContinueToken::after("a", ResourceVersion::new(7));
    let page = format!("limit=5&continue={}", token.encode(KeySpelling::Slash));
    let at = ListAt::Continue(token);
    assert_eq!(list(&page), ListIntent { at: at.clone(), limit: PageLimit::new(5) });
    assert_eq!(list(&format!("{page}&resourceVersion=0")), ListIntent { at, limit: None });
    let error = |query: &str| options(query).list_intent(ListScope::Collection).unwrap_err();
    for version in ["5", "00", "abc"] {
        assert!(matches!(error(&format!("{page}&resourceVersion={version}")), InvalidOption::Combination(_)));
    }
    assert_eq!(error("continue=x"), InvalidOption::Token(TokenError));
}

#[test]
fn watch_options_map_to_intents() {
    let state = |freshness, has_end_bookmark| WatchIntent::State { freshness, has_end_bookmark };
    let changes = |freshness| WatchIntent::Changes { freshness };
    let after = |number| WatchIntent::After(ResourceVersion::new(number));
    let initial = "watch=1&resourceVersionMatch=NotOlderThan&sendInitialEvents";
    for (query, intent) in [
        ("watch=1".to_owned(), state(Freshness::Consistent, false)),
        ("watch=1&allowWatchBookmarks=1".to_owned(), state(Freshness::Consistent, true)),
        ("watch=1&resourceVersion=0&allowWatchBookmarks=1".to_owned(), state(Freshness::Any, true)),
        ("watch=1&resourceVersion=00&allowWatchBookmarks=1".to_owned(), state(Freshness::Any, false)),
        ("watch=1&resourceVersion=7&allowWatchBookmarks=1".to_owned(), after(7)),
        (format!("{initial}=1&allowWatchBookmarks=1"), state(Freshness::Consistent, true)),
        (format!("{initial}=1&resourceVersion=0"), state(Freshness::Any, false)),
        (format!("{initial}=1&resourceVersion=7&allowWatchBookmarks=1"), state(since(7), true)),
        (format!("{initial}=0"), changes(Freshness::Consistent)),
        (format!("{initial}=0&resourceVersion=0"), changes(Freshness::Any)),
        (format!("{initial}=0&resourceVersion=7"), after(7)),
        // A `/watch/` path without a `watch` parameter.
        (String::new(), state(Freshness::Any, false)),
        ("resourceVersion=0&allowWatchBookmarks=1".to_owned(), state(Freshness::Any, false)),
        ("resourceVersion=7".to_owned(), after(7)),
    ] {
        assert_eq!(options(&query).watch_intent(), Ok(intent), "{query}");
    }
    assert!(options("").is_watch(PathForm::Watch) && !options("").is_watch(PathForm::Plain));
    assert!(options("watch=1").is_watch(PathForm::Plain));
}

#[test]
fn a_resource_version_has_no_sign() {
    for (query, text) in [("resourceVersion=-1", "-1"), ("resourceVersion=%2B1", "+1")] {
        let error = InvalidOption::Number("resourceVersion", text.to_owned());
        assert_eq!(options(query).list_intent(ListScope::Collection), Err(error.clone()));
        assert_eq!(options(&format!("watch=1&{query}")).watch_intent(), Err(error));
    }
}

#[test]
fn gets_ignore_list_options() {
    for (query, intent) in [
        ("limit=abc", GetIntent::Point(Freshness::Consistent)),
        ("resourceVersion=0", GetIntent::Point(Freshness::Any)),
        ("resourceVersion=00", GetIntent::Point(Freshness::Any)),
        ("resourceVersion=7&export=0", GetIntent::Point(since(7))),
        ("resourceVersion=x", GetIntent::Refused),
        ("export", GetIntent::Refused),
    ] {
        assert_eq!(GetIntent::of(&Query::parse(query)), intent, "{query}");
    }
}

#[test]
fn shard_selector_is_never_silently_dropped() {
    let shard = |query: &str| options(query).shard_selector();
    assert_eq!(shard("shardSelector="), Ok(None));
    assert!(!options("shardSelector=").has_shard_selector());
    assert!(matches!(shard("shardSelector=%20"), Err(InvalidOption::Shard(_))));
    for query in ["shardSelector=bad%zz", "shardSelector=a;b", "shardSelector=&x=%zshardSelector"] {
        let message = shard(query).unwrap_err().to_string();
        assert_eq!(message, "invalid shard selector: the query pair cannot be decoded", "{query}");
        assert!(options(query).has_shard_selector());
    }
    let text = "shardSelector=shardRange(object.metadata.uid,'0x0','0x1')";
    let canonical = "shardRange(object.metadata.uid, '0x0000000000000000', '0x0000000000000001')";
    assert_eq!(shard(text).unwrap().unwrap().to_string(), canonical);
}

/// SH-10: client libraries escape quotes, spaces and `|` in different ways.
#[test]
fn shard_selector_is_independent_of_url_encoding() {
    let plain =
        "shardRange(object.metadata.uid, '0x0', '0x8') || shardRange(object.metadata.uid, '0x8', '0x9')";
    let canonical = options(&format!("shardSelector={plain}")).shard_selector().unwrap().unwrap().to_string();
    for text in [
        plain.replace(' ', "+"),
        plain.replace(' ', "%20").replace('\'', "%27"),
        plain.replace('|', "%7c").replace('(', "%28").replace(')', "%29").replace(',', "%2C"),
        plain.replace(' ', ""),
        format!("%20+{plain}%0A"),
        plain.bytes().map(|byte| format!("%{byte:02X}")).collect(),
    ] {
        let selector = options(&format!("shardSelector={text}")).shard_selector().unwrap().unwrap();
        assert_eq!(selector.to_string(), canonical, "{text}");
    }
}

#[test]
fn parses_request_timeouts() {
    let max_timeout = Duration::from_secs(60);
    let timeout = |text: &str| request_timeout(&Query::parse(&format!("timeout={text}")), max_timeout);
    for (text, seconds) in [
        ("", 60.0),
        ("0", 60.0),
        ("-5s", 60.0),
        ("7m15s", 60.0),
        ("1.5s", 1.5),
        ("%2B.5s", 0.5),
        ("1s500ms", 1.5),
    ] {
        assert_eq!(timeout(text), Ok(Duration::from_secs_f64(seconds)), "{text}");
    }
    assert_eq!(timeout("-9223372036854775808ns"), Ok(max_timeout));
    for text in
        ["abc", "5", "5x", ".s", "-", "1s5", "9223372036854775808ns", "-9223372036854775809ns", "2562048h"]
    {
        assert_eq!(timeout(text), Err(InvalidOption::Timeout(text.to_owned())));
    }
}

#[test]
fn converts_watch_timeouts() {
    for (seconds, timeout) in [
        (None, WatchTimeout::Unset),
        (Some(0), WatchTimeout::Unset),
        (Some(i64::MIN), WatchTimeout::Unset),
        (Some(1), WatchTimeout::After(Duration::from_secs(1))),
        (Some(-1), WatchTimeout::Over),
        (Some(i64::MAX), WatchTimeout::Over),
    ] {
        assert_eq!(WatchTimeout::of(seconds), timeout, "{seconds:?}");
    }
}
