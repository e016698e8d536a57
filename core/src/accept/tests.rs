//! Tests content negotiation against kube-apiserver's results, recorded in `core/tests/data`.

use proptest::prelude::*;
use serde_json::Value;

use super::*;

fn request<'a>(accept: &'a str, raw_query: &'a str, query: &'a Query) -> NegotiationRequest<'a> {
    NegotiationRequest { accept: Some(accept), user_agent: None, raw_query, query }
}

fn negotiated(accept: &str, verb: ReadVerb, family: Family) -> Result<NegotiatedFormat, Status> {
    negotiate(&request(accept, "", &Query::default()), verb, family)
}

fn error_encoding(accept: &str) -> Encoding {
    negotiate_error(&request(accept, "", &Query::default()))
}

/// Formats a result as the recording does: media type, conversion, `pretty`.
fn format_result(found: Option<NegotiatedFormat>) -> String {
    let Some(NegotiatedFormat { encoding, transform }) = found else { return "none".to_owned() };
    let version = |version| match version {
        MetaVersion::V1 => "v1",
        MetaVersion::V1Beta1 => "v1beta1",
    };
    let transform = match transform {
        Transform::None => String::new(),
        Transform::PartialObjectMetadata(meta) => format!("PartialObjectMetadata.{}", version(meta)),
        Transform::PartialObjectMetadataList(meta) => format!("PartialObjectMetadataList.{}", version(meta)),
        Transform::Table(meta) => format!("Table.{}", version(meta)),
    };
    let pretty = if encoding == Encoding::PrettyJson { "pretty" } else { "" };
    format!("{} {transform} {pretty}", encoding.content_type())
}

/// Drops `pretty` from a recorded result unless it is JSON, the only encoding with an indented form.
fn without_ineffective_pretty(recorded: &str) -> String {
    if recorded.starts_with("application/json ") {
        recorded.to_owned()
    } else {
        recorded.replace("pretty", "")
    }
}

/// The data was recorded from the negotiation code of kube-apiserver's handlers, one header per line.
#[test]
fn negotiation_matches_apiserver() {
    let mut count = 0;
    for line in include_str!("../../tests/data/accepts.jsonl").lines() {
        let recorded: Value = serde_json::from_str(line).unwrap();
        let text = |key: &str| without_ineffective_pretty(recorded[key].as_str().unwrap());
        let accept = recorded["in"].as_str().unwrap();
        assert_eq!(
            format_result(negotiated(accept, ReadVerb::List, Family::Custom).ok()),
            text("custom"),
            "{accept}"
        );
        let expected = if is_routed(accept) { text("builtin") } else { "none".to_owned() };
        assert_eq!(
            format_result(negotiated(accept, ReadVerb::List, Family::BuiltIn).ok()),
            expected,
            "{accept}"
        );
        let error = error_encoding(accept);
        match text("error").as_str() {
            "none" => assert_eq!(error, Encoding::PrettyJson, "{accept}"),
            expected => {
                assert_eq!(
                    format_result(Some(NegotiatedFormat { encoding: error, transform: Transform::None })),
                    expected,
                    "{accept}"
                );
            }
        }
        count += 1;
    }
    assert!(count > 200, "only {count} recorded headers");
}

#[test]
fn router_rejects_before_handler() {
    let rejection = |accept, verb| negotiated(accept, verb, Family::BuiltIn).unwrap_err();
    let status = rejection("application/*", ReadVerb::List);
    assert_eq!(
        status.message,
        "406: Not Acceptable\n\nAvailable representations: application/json, application/yaml, \
         application/vnd.kubernetes.protobuf, application/json;stream=watch, \
         application/vnd.kubernetes.protobuf;stream=watch"
    );
    assert_eq!((status.code, status.details.is_some()), (406, true));
    assert!(
        rejection("APPLICATION/JSON", ReadVerb::Get).message.ends_with("application/vnd.kubernetes.protobuf")
    );
    let status = rejection("application/json;as=Foo;g=meta.k8s.io;v=v1", ReadVerb::List);
    assert_eq!(
        status.message,
        "only the following media types are accepted: application/json, application/yaml, \
         application/vnd.kubernetes.protobuf"
    );
    assert_eq!(status.details, None);
    assert!(negotiated("application/*", ReadVerb::List, Family::Custom).is_ok());
}

#[test]
fn errors_are_negotiated_separately() {
    for (accept, encoding) in [
        ("application/vnd.kubernetes.protobuf,application/json", Encoding::Protobuf),
        ("application/json;as=Table;g=meta.k8s.io;v=v1", Encoding::PrettyJson),
        ("application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json", Encoding::Json),
        ("text/html", Encoding::PrettyJson),
        ("application/*", Encoding::Json),
        ("application/yaml", Encoding::Yaml),
        ("application/yaml;stream=watch", Encoding::PrettyJson),
        ("", Encoding::Json),
    ] {
        assert_eq!(error_encoding(accept), encoding, "{accept}");
    }
}

#[test]
fn pretty_follows_query_and_user_agent() {
    let encoding = |raw: &str, user_agent: &str| {
        let query = Query::parse(raw);
        let request =
            NegotiationRequest { accept: None, user_agent: Some(user_agent), raw_query: raw, query: &query };
        let found = negotiate(&request, ReadVerb::List, Family::BuiltIn).unwrap().encoding;
        assert_eq!(negotiate_error(&request), found);
        found == Encoding::PrettyJson
    };
    for (raw, user_agent, is_pretty) in [
        ("", "k", false),
        ("", "curl/8", true),
        ("", "Wget/1", true),
        ("", "Mozilla/5.0 x", true),
        ("", "Mozilla/4.0", false),
        ("pretty=0", "curl/8", false),
        ("pretty=yes", "curl/8", false),
        ("pretty", "curl/8", true),
        ("pretty=", "k", false),
        ("pretty=1", "k", true),
        ("pretty=True", "k", true),
        ("pretty=tRUE", "k", false),
        ("pretty=true&pretty=0", "k", true),
        ("xpretty=1", "k", false),
        ("%70retty=1", "k", false),
        ("%70retty=1&x=pretty", "k", true),
    ] {
        assert_eq!(encoding(raw, user_agent), is_pretty, "{raw} {user_agent}");
    }
}

#[test]
fn gzip_requires_exact_token() {
    for (header, is_accepted) in [
        (None, false),
        (Some("gzip"), true),
        (Some("br, gzip ,deflate"), true),
        (Some("gzip;q=1.0"), false),
        (Some("GZIP"), false),
        (Some("*"), false),
        (Some(""), false),
    ] {
        assert_eq!(accepts_gzip(header), is_accepted, "{header:?}");
    }
}

proptest! {
    #[test]
    fn never_panics(accept in "[a-z*/;=,. 0-9]{0,60}") {
        let _ = negotiated(&accept, ReadVerb::List, Family::Custom);
        let _ = error_encoding(&accept);
    }
}
