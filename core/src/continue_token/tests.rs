//! Tests that tokens have kube-apiserver's encoding, and that weir accepts none that it reads differently.

use proptest::prelude::*;
use serde_json::Value;

use super::*;

fn rv(number: u64) -> ResourceVersion {
    ResourceVersion::new(number)
}

fn at_latest(token: &ContinueToken) -> ContinueToken {
    ContinueToken { rv: TokenVersion::Latest, start: token.start.clone() }
}

/// The data was recorded from kube-apiserver's decoder: one token per line, with its key and resourceVersion
/// or its error.
#[test]
fn an_accepted_token_means_the_same_to_the_apiserver() {
    let mut accepted = 0;
    for line in include_str!("../../tests/data/continue_tokens.jsonl").lines() {
        let recorded: Value = serde_json::from_str(line).unwrap();
        let Ok(found) = ContinueToken::decode(recorded["in"].as_str().unwrap()) else { continue };
        let rv = match recorded["rv"].as_i64().expect(line) {
            number @ 1.. => TokenVersion::At(rv(number.unsigned_abs())),
            _ => TokenVersion::Latest,
        };
        let start = recorded["key"].as_str().unwrap().to_owned();
        assert_eq!(found, ContinueToken { rv, start }, "{line}");
        accepted += 1;
    }
    // The apiserver accepts 21. The others have unusual keys or a lone surrogate.
    assert_eq!(accepted, 16);
}

#[test]
fn encodes_key_with_and_without_slash() {
    let token = ContinueToken::after("default/nginx-0", rv(1234));
    assert_eq!(
        token.encode(KeySpelling::Bare),
        "eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6MTIzNCwic3RhcnQiOiJkZWZhdWx0L25naW54LTBcdTAwMDAifQ"
    );
    assert_eq!(
        token.encode(KeySpelling::Slash),
        "eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6MTIzNCwic3RhcnQiOiIvZGVmYXVsdC9uZ2lueC0wXHUwMDAwIn0"
    );
    assert_eq!(
        at_latest(&token).encode(KeySpelling::Bare),
        "eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6LTEsInN0YXJ0IjoiZGVmYXVsdC9uZ2lueC0wXHUwMDAwIn0"
    );
}

#[test]
fn declines_json_that_go_reads_differently_than_serde() {
    for json in [
        r#"["meta.k8s.io/v1",5,"a"]"#,
        r#"{"v":"meta.k8s.io/v1","rv":5,"start":"a","START":"b"}"#,
        r#"{"v":"meta.k8s.io/v1","rv":5,"start":"a","start":"b"}"#,
    ] {
        assert_eq!(ContinueToken::decode(&URL_SAFE_NO_PAD.encode(json)), Err(TokenError), "{json}");
    }
}

proptest! {

    #[test]
    fn round_trips(key in "[a-z0-9.]{1,8}x(/[a-z0-9<&\"é-]{1,8})?", number in 1..=i64::MAX as u64, is_bare in any::<bool>()) {
        let token = ContinueToken::after(&key, rv(number));
        let spelling = if is_bare { KeySpelling::Bare } else { KeySpelling::Slash };
        prop_assert_eq!(ContinueToken::decode(&token.encode(spelling)), Ok(token.clone()));
        prop_assert_eq!(ContinueToken::decode(&at_latest(&token).encode(spelling)), Ok(at_latest(&token)));
    }
}
