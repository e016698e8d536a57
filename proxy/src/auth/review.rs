//! Builds access reviews and interprets their responses. A review has every attribute that upstream's
//! authorizers see in the request itself, so they decide the same way.
//!
//! Selectors are sent raw: upstream parses them with the same code as in a request, and its version
//! determines whether they matter.

pub(super) mod attributes;
pub(super) mod limit;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use weir_core::request_info::RequestInfo;
use weir_upstream::ReviewResponse;

use super::decisions::ReviewOutcome;
use super::identity::Identity;

/// The maximum length in bytes of a kept reason. RBAC's reasons name only a binding, a role and a subject.
const MAX_REASON_BYTES: usize = 2_048;

/// A SubjectAccessReview, or without a user a SelfSubjectAccessReview.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AccessReview<'a> {
    api_version: &'static str,
    kind: &'static str,
    spec: ReviewSpec<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ReviewSpec<'a> {
    #[serde(flatten)]
    user: Option<ReviewUser<'a>>,
    resource_attributes: ResourceAttributes<'a>,
}

#[derive(Serialize)]
struct ReviewUser<'a> {
    user: &'a str,
    uid: &'a str,
    groups: &'a [String],
    extra: &'a BTreeMap<String, Vec<String>>,
}

/// The attributes of a request to authorize.
#[derive(Clone, Copy, Hash, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ResourceAttributes<'a> {
    pub(super) namespace: &'a str,
    verb: &'a str,
    group: &'a str,
    version: &'a str,
    resource: &'a str,
    subresource: &'a str,
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    field_selector: Option<Selector<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    label_selector: Option<Selector<'a>>,
}

#[derive(Clone, Copy, Hash, Serialize)]
#[serde(rename_all = "camelCase")]
struct Selector<'a> {
    raw_selector: &'a str,
}

#[derive(Deserialize)]
struct ReviewBody {
    status: ReviewStatus,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct ReviewStatus {
    allowed: bool,
    denied: bool,
    reason: String,
    evaluation_error: String,
}

impl<'a> AccessReview<'a> {
    /// The JSON request body of the review for a request, of `user` or else of the review's sender.
    pub(super) fn body(resource_attributes: ResourceAttributes<'a>, user: Option<&'a Identity>) -> Bytes {
        let kind = if user.is_some() { "SubjectAccessReview" } else { "SelfSubjectAccessReview" };
        let user = user.map(|Identity { username, uid, groups, extra }| ReviewUser {
            user: username,
            uid,
            groups,
            extra,
        });
        let spec = ReviewSpec { user, resource_attributes };
        let review = Self { api_version: "authorization.k8s.io/v1", kind, spec };
        serde_json::to_vec(&review).expect("structs of strings always serialize").into()
    }
}

impl<'a> ResourceAttributes<'a> {
    /// Extracts a request's attributes.
    pub(super) fn of(info: &'a RequestInfo) -> Self {
        Self::from_texts(texts(info))
    }

    pub(super) fn from_texts(texts: [&'a str; 9]) -> Self {
        let [namespace, verb, group, version, resource, subresource, name, fields, labels] = texts;
        // Upstream rejects an empty selector in a review.
        let [field_selector, label_selector] =
            [fields, labels].map(|raw| (!raw.is_empty()).then_some(Selector { raw_selector: raw }));
        Self { namespace, verb, group, version, resource, subresource, name, field_selector, label_selector }
    }
}

/// A request's attributes, in the order of the fields of [`ResourceAttributes`].
pub(super) fn texts(info: &RequestInfo) -> [&str; 9] {
    let RequestInfo { namespace, verb, group, version, resource, subresource, name, .. } = info;
    let [fields, labels] =
        [&info.field_selector, &info.label_selector].map(|raw| raw.as_deref().unwrap_or_default());
    [namespace, verb.as_str(), group, version, resource, subresource, name, fields, labels]
}

/// Interprets a review response. Any decision but an explicit allow is a denial, as is a 4xx other than 429.
pub(super) fn outcome(response: &ReviewResponse) -> ReviewOutcome {
    if response.status.is_client_error() && response.status != StatusCode::TOO_MANY_REQUESTS {
        return ReviewOutcome::Denied;
    }
    let Some(status) = review_status(response) else { return ReviewOutcome::Undecided };
    let is_explicit_allow = status.allowed && !status.denied && status.evaluation_error.is_empty();
    if is_explicit_allow { ReviewOutcome::Allowed } else { ReviewOutcome::Denied }
}

/// Interprets the response to a re-check of an open watch. An evaluation error is not a denial, since the
/// apiserver keeps its own watches through an authorizer outage. If an RBAC change affects the watch, though,
/// that change is the likelier cause of a missing "allowed".
pub(super) fn recheck_outcome(response: &ReviewResponse, is_affected_by_change: bool) -> ReviewOutcome {
    if [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&response.status) {
        return ReviewOutcome::Denied;
    }
    let Some(status) = review_status(response) else { return ReviewOutcome::Undecided };
    let has_failed = !status.evaluation_error.is_empty();
    match status {
        ReviewStatus { denied: true, .. } => ReviewOutcome::Denied,
        // Enough to keep a watch, but not to be cached for new requests.
        ReviewStatus { allowed: true, .. } if has_failed => ReviewOutcome::Undecided,
        ReviewStatus { allowed: true, .. } => ReviewOutcome::Allowed,
        _ if has_failed && !is_affected_by_change => ReviewOutcome::Undecided,
        _ => ReviewOutcome::Denied,
    }
}

/// `None` if upstream has not evaluated the review.
fn review_status(response: &ReviewResponse) -> Option<ReviewStatus> {
    let body = response.status.is_success().then_some(&response.body)?;
    serde_json::from_slice::<ReviewBody>(body).ok().map(|body| body.status)
}

/// Whether upstream's authorizers allow a read. `None` if the review or one of them has failed.
pub(super) fn decision(response: &ReviewResponse) -> Option<bool> {
    let outcome = response.status.is_success().then(|| recheck_outcome(response, false))?;
    [ReviewOutcome::Allowed, ReviewOutcome::Denied]
        .contains(&outcome)
        .then(|| outcome == ReviewOutcome::Allowed)
}

/// Whether a load balancer responded in place of an apiserver that it cannot reach. The apiserver's own
/// errors are a Status.
pub(super) fn is_from_gateway(response: &ReviewResponse) -> bool {
    let is_status = || {
        serde_json::from_slice::<serde_json::Value>(&response.body).is_ok_and(|body| body["kind"] == "Status")
    };
    (502..=504).contains(&response.status.as_u16()) && !is_status()
}

/// The review's reason, empty if it has none. `None` if it exceeds `MAX_REASON_BYTES`.
pub(super) fn reason(response: &ReviewResponse) -> Option<Arc<str>> {
    let body: Result<ReviewBody, _> = serde_json::from_slice(&response.body);
    let reason = body.map_or_default(|body| body.status.reason);
    (reason.len() <= MAX_REASON_BYTES).then(|| reason.into())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use weir_core::query::Query;

    use super::*;
    use crate::auth::review::attributes::WatchAttributes;

    fn attributes(path: &str, query: &str) -> Value {
        let info = RequestInfo::parse("GET", path, &Query::parse(query)).unwrap();
        serde_json::from_slice::<Value>(&AccessReview::body(WatchAttributes::of(&info).get(), None)).unwrap()
            ["spec"]["resourceAttributes"]
            .clone()
    }

    #[test]
    fn au05_a_review_has_the_selectors_of_lists_and_watches_as_they_were_written() {
        let query = "fieldSelector=spec.nodeName%3Dn1&labelSelector=app+in+(a,b)";
        for (query, verb) in [(query.to_owned(), "list"), (format!("{query}&watch=true"), "watch")] {
            let actual = attributes("/api/v1/namespaces/harbor/pods", &query);
            let expected = json!({
                "namespace": "harbor", "verb": verb, "group": "", "version": "v1", "resource": "pods",
                "subresource": "", "name": "",
                "fieldSelector": {"rawSelector": "spec.nodeName=n1"},
                "labelSelector": {"rawSelector": "app in (a,b)"},
            });
            assert_eq!(actual, expected);
        }
        let change = attributes("/api/v1/pods", "fieldSelector=metadata.name%3Dcrane-0");
        assert_eq!(
            (&change["name"], &change["fieldSelector"]["rawSelector"]),
            (&json!("crane-0"), &json!("metadata.name=crane-0"))
        );
    }

    #[test]
    fn au05_a_review_has_no_selectors_where_upstream_ignores_them() {
        for (path, query) in [
            ("/api/v1/watch/pods", "fieldSelector=spec.nodeName%3Dn1&labelSelector=a"),
            ("/api/v1/namespaces/harbor/pods/crane-0", "fieldSelector=spec.nodeName%3Dn1&labelSelector=a"),
            ("/api/v1/pods", "fieldSelector=&labelSelector="),
        ] {
            let actual = attributes(path, query);
            assert!(
                actual.get("fieldSelector").is_none() && actual.get("labelSelector").is_none(),
                "{actual}"
            );
        }
    }

    #[test]
    fn only_an_explicit_allow_allows_and_a_failure_is_not_a_denial() {
        let outcome_of = |code: u16, body: &str| {
            let status = StatusCode::from_u16(code).unwrap();
            outcome(&ReviewResponse { status, body: body.to_owned().into() })
        };
        assert_eq!(outcome_of(201, r#"{"status":{"allowed":true,"reason":"RBAC"}}"#), ReviewOutcome::Allowed);
        for body in [
            r#"{"status":{"allowed":false}}"#,
            r#"{"status":{"allowed":true,"denied":true}}"#,
            r#"{"status":{"allowed":true,"evaluationError":"spec.x ignored"}}"#,
            r#"{"status":{}}"#,
        ] {
            assert_eq!(outcome_of(201, body), ReviewOutcome::Denied, "{body}");
        }
        for (code, outcome) in [
            (401, ReviewOutcome::Denied),
            (403, ReviewOutcome::Denied),
            (429, ReviewOutcome::Undecided),
            (500, ReviewOutcome::Undecided),
        ] {
            assert_eq!(outcome_of(code, "{}"), outcome, "{code}");
        }
        assert_eq!(outcome_of(200, "<html>"), ReviewOutcome::Undecided);
    }

    #[test]
    fn a_failure_to_decide_ends_a_watch_only_after_an_rbac_change_affects_it() {
        use ReviewOutcome::{Allowed, Denied, Undecided};
        for (code, status, usually, when_affected) in [
            (201, json!({"allowed": true}), Allowed, Allowed),
            (201, json!({"allowed": false}), Denied, Denied),
            (201, json!({"allowed": false, "evaluationError": "webhook"}), Undecided, Denied),
            (201, json!({"denied": true, "evaluationError": "webhook"}), Denied, Denied),
            (201, json!({"allowed": true, "evaluationError": "webhook"}), Undecided, Undecided),
            (401, json!("Failure"), Denied, Denied),
            (403, json!("Failure"), Denied, Denied),
            (404, json!("Failure"), Undecided, Undecided),
            (408, json!("Failure"), Undecided, Undecided),
            (429, json!("Failure"), Undecided, Undecided),
            (500, json!("Failure"), Undecided, Undecided),
        ] {
            let body = json!({"status": status}).to_string().into();
            let response = ReviewResponse { status: StatusCode::from_u16(code).unwrap(), body };
            assert_eq!(recheck_outcome(&response, false), usually, "{code} {status}");
            assert_eq!(recheck_outcome(&response, true), when_affected, "{code} {status}");
        }
    }
}
