//! The audit event, with kube-apiserver's fields and field order.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http::HeaderMap;
use http::header::USER_AGENT;
use http::request::Parts;
use jiff::Timestamp;
use serde::{Serialize, Serializer};
use weir_core::Status;
use weir_core::request_info::RequestInfo;
use weir_daemon::escape;

use crate::auth::Identity;

/// The maximum logged User-Agent length in characters, and the suffix that marks truncation.
const MAX_USER_AGENT_CHARS: usize = 1_024;
const TRUNCATED: &str = "...TRUNCATED";

/// The audit stage of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) enum Stage {
    /// The response headers of a long-running request have been sent.
    ResponseStarted,
    /// The response has ended, successfully or not.
    ResponseComplete,
}

/// An audit event.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Event {
    kind: &'static str,
    api_version: &'static str,
    level: &'static str,
    #[serde(rename = "auditID")]
    pub(crate) audit_id: String,
    stage: Stage,
    #[serde(rename = "requestURI")]
    request_uri: String,
    verb: String,
    #[serde(serialize_with = "serialize_user")]
    user: Arc<Identity>,
    #[serde(rename = "sourceIPs", skip_serializing_if = "Vec::is_empty")]
    source_ips: Vec<IpAddr>,
    #[serde(skip_serializing_if = "String::is_empty")]
    user_agent: String,
    object_ref: ObjectRef,
    response_status: ResponseStatus,
    request_received_timestamp: String,
    stage_timestamp: String,
    annotations: BTreeMap<&'static str, String>,
}

/// The requested object or collection.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct ObjectRef {
    #[serde(skip_serializing_if = "String::is_empty")]
    resource: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    api_group: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    api_version: String,
}

/// The response's Status, without details that could contain an object.
#[derive(Debug, Default, Serialize)]
struct ResponseStatus {
    metadata: BTreeMap<(), ()>,
    #[serde(skip_serializing_if = "str::is_empty")]
    status: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    message: Cow<'static, str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    reason: Cow<'static, str>,
    code: u16,
}

impl Event {
    /// Creates the event for an authorized request.
    pub(crate) fn new(
        parts: &Parts,
        info: &RequestInfo,
        user: Arc<Identity>,
        reason: Option<&str>,
        peer: Option<IpAddr>,
        received: SystemTime,
        audit_id: String,
    ) -> Self {
        let decision = ("authorization.k8s.io/decision", "allow".to_owned());
        let reason = ("authorization.k8s.io/reason", reason.unwrap_or_default().to_owned());
        Self {
            kind: "Event",
            api_version: "audit.k8s.io/v1",
            level: "Metadata",
            audit_id,
            stage: Stage::ResponseStarted,
            request_uri: parts.uri.path_and_query().map_or_default(ToString::to_string),
            verb: info.verb.to_string(),
            user,
            source_ips: source_ips(&parts.headers, peer),
            user_agent: user_agent(&parts.headers),
            object_ref: ObjectRef {
                resource: info.resource.clone(),
                namespace: info.namespace.clone(),
                name: info.name.clone(),
                api_group: info.group.clone(),
                api_version: info.version.clone(),
            },
            response_status: ResponseStatus::default(),
            request_received_timestamp: timestamp(received),
            stage_timestamp: String::new(),
            annotations: BTreeMap::from([decision, reason]),
        }
    }

    /// Records the response's status code and, for an error, its Status.
    pub(crate) fn set_response(&mut self, code: u16, status: Option<&Status>) {
        self.response_status = match status {
            Some(Status { reason, message, .. }) => ResponseStatus {
                status: "Failure",
                message: message.clone(),
                reason: reason.clone(),
                code,
                ..ResponseStatus::default()
            },
            None => ResponseStatus { code, ..ResponseStatus::default() },
        };
    }

    /// Sets the stage and its timestamp.
    pub(crate) fn set_stage(&mut self, stage: Stage) {
        self.stage = stage;
        self.stage_timestamp = timestamp(SystemTime::now());
    }

    /// Encodes the event as one line of JSON, without a newline.
    pub(crate) fn line(&self) -> Bytes {
        escape::json(serde_json::to_string(self).expect("structs of strings always serialize")).into()
    }
}

fn serialize_user<S: Serializer>(identity: &Arc<Identity>, serializer: S) -> Result<S::Ok, S::Error> {
    identity.as_ref().serialize(serializer)
}

/// The addresses in the forwarding headers, followed by the peer address, which cannot be spoofed.
fn source_ips(headers: &HeaderMap, peer: Option<IpAddr>) -> Vec<IpAddr> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let forwarded = text("x-forwarded-for").split(',').filter_map(|part| part.trim().parse().ok());
    let mut ips: Vec<IpAddr> = forwarded.collect();
    let real = text("x-real-ip").parse().ok().filter(|ip| !ips.contains(ip));
    ips.extend(real);
    let peer = peer.map(|peer| peer.to_canonical()).filter(|peer| ips.last() != Some(peer));
    ips.extend(peer);
    ips
}

fn user_agent(headers: &HeaderMap) -> String {
    let agent = headers.get(USER_AGENT).map(|agent| String::from_utf8_lossy(agent.as_bytes()));
    let agent = agent.unwrap_or_default();
    match agent.char_indices().nth(MAX_USER_AGENT_CHARS) {
        Some((end, _)) => format!("{}{TRUNCATED}", &agent[..end]),
        None => agent.into_owned(),
    }
}

/// Formats a time as RFC 3339 with microseconds.
pub(crate) fn timestamp(at: SystemTime) -> String {
    format!("{:.6}", Timestamp::try_from(at.max(UNIX_EPOCH)).unwrap_or(Timestamp::MAX))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http::HeaderValue;
    use weir_core::query::Query;

    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_str(value).unwrap()))
            .collect()
    }

    #[test]
    fn timestamps_match_the_calendar() {
        let at = |seconds: u64, micros: u32| timestamp(UNIX_EPOCH + Duration::new(seconds, micros * 1_000));
        assert_eq!(at(0, 0), "1970-01-01T00:00:00.000000Z");
        assert_eq!(at(951_827_696, 7), "2000-02-29T12:34:56.000007Z");
        assert_eq!(at(1_709_164_800, 0), "2024-02-29T00:00:00.000000Z");
        assert_eq!(at(1_735_689_599, 999_999), "2024-12-31T23:59:59.999999Z");
        assert_eq!(at(4_107_542_400, 0), "2100-03-01T00:00:00.000000Z");
    }

    #[test]
    fn the_peer_address_is_the_last_source_ip() {
        let peer: Option<IpAddr> = Some("10.0.0.9".parse().unwrap());
        let ips = |pairs: &[_]| {
            let ips = source_ips(&headers(pairs), peer);
            ips.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(ips(&[]), "10.0.0.9");
        let forwarded = [("x-forwarded-for", "1.2.3.4, nonsense,10.0.0.9"), ("x-real-ip", "1.2.3.4")];
        assert_eq!(ips(&forwarded), "1.2.3.4 10.0.0.9");
        assert_eq!(ips(&[("x-real-ip", "5.6.7.8")]), "5.6.7.8 10.0.0.9");
    }

    #[test]
    fn a_clients_text_cannot_drive_the_terminal() {
        let info = RequestInfo::parse("GET", "/api/v1/secrets", &Query::parse("")).unwrap();
        let (parts, ()) = http::Request::new(()).into_parts();
        let id = "\x1b\x7f\u{9b}\u{202e}";
        let line = Event::new(&parts, &info, Arc::default(), None, None, UNIX_EPOCH, id.to_owned()).line();
        assert!(line.iter().all(|byte| (b' '..=b'~').contains(byte)), "{line:?}");
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&line).unwrap()["auditID"], id);
    }

    #[test]
    fn an_event_has_upstreams_fields_in_order() {
        let query = "limit=1&labelSelector=a";
        let info =
            RequestInfo::parse("GET", "/api/v1/namespaces/harbor/secrets", &Query::parse(query)).unwrap();
        let (mut parts, ()) = http::Request::new(()).into_parts();
        parts.uri = format!("https://weir/api/v1/namespaces/harbor/secrets?{query}").parse().unwrap();
        let user = Identity {
            username: "bob".to_owned(),
            uid: "2".to_owned(),
            groups: vec!["devs".to_owned(), "system:authenticated".to_owned()],
            ..Identity::default()
        };
        parts.headers = headers(&[("user-agent", "kubectl/v1"), ("authorization", "Bearer canary")]);
        let mut event = Event::new(
            &parts,
            &info,
            Arc::new(user),
            Some("RBAC: allowed"),
            Some("127.0.0.1".parse().unwrap()),
            UNIX_EPOCH,
            "id-1".to_owned(),
        );
        event.set_response(200, None);
        event.stage = Stage::ResponseComplete;
        event.stage_timestamp = timestamp(UNIX_EPOCH + Duration::from_micros(5));
        let expected = concat!(
            r#"{"kind":"Event","apiVersion":"audit.k8s.io/v1","level":"Metadata","auditID":"id-1","stage":"ResponseComplete","#,
            r#""requestURI":"/api/v1/namespaces/harbor/secrets?limit=1&labelSelector=a","verb":"list","#,
            r#""user":{"username":"bob","uid":"2","groups":["devs","system:authenticated"]},"#,
            r#""sourceIPs":["127.0.0.1"],"userAgent":"kubectl/v1","#,
            r#""objectRef":{"resource":"secrets","namespace":"harbor","apiVersion":"v1"},"#,
            r#""responseStatus":{"metadata":{},"code":200},"#,
            r#""requestReceivedTimestamp":"1970-01-01T00:00:00.000000Z","stageTimestamp":"1970-01-01T00:00:00.000005Z","#,
            r#""annotations":{"authorization.k8s.io/decision":"allow","authorization.k8s.io/reason":"RBAC: allowed"}}"#,
        );
        assert_eq!(event.line(), expected.as_bytes());
        event.set_response(410, Some(&Status::list_too_old()));
        let line = String::from_utf8(event.line().to_vec()).unwrap();
        assert!(line.contains(r#""responseStatus":{"metadata":{},"status":"Failure","message":""#), "{line}");
        assert!(line.contains(r#","reason":"Expired","code":410}"#), "{line}");
    }
}
