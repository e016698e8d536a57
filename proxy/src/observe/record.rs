//! The record of one request, and the interface of its readers.

use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::{AUTHORIZATION, USER_AGENT};
use http::request::Parts;
use http::{HeaderValue, Response};
use weir_core::bearer_token;
use weir_core::query::Query;
use weir_core::request_info::RequestInfo;

use super::output::ResponseOutput;
use crate::audit::context::AUDIT_ID;
use crate::auth::certificate::CertificateUser;
use crate::flow_control::identity_of;
use crate::pass::{Pass, PassReason};
use crate::passthrough::{PeerAddress, TRACE_PARENT};

/// The length at which each text from a client is cut. An open watch keeps its record.
pub const MAX_TEXT_BYTES: usize = 256;

/// A reader of every request's record.
pub trait RequestSink: Debug + Send + Sync + 'static {
    /// Takes one stage of a request. `new` is the output that no earlier stage has reported.
    /// It runs on the request's path, and must not call [`Observer::flush`](super::Observer::flush).
    fn record(&self, request: &RequestRecord, stage: Stage, new: ResponseOutput);
}

/// The progress of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// A long-running response has started.
    Opened,
    /// A long-running response has sent more bytes.
    Running,
    /// The response has ended. Every request has this stage, once.
    Finished {
        /// The time since the request arrived.
        duration: Duration,
        /// The size of the whole body.
        bytes: u64,
    },
}

/// The origin of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Source {
    /// weir itself: a mirror, or one of its own errors.
    #[default]
    Mirror,
    /// The apiserver.
    Passed(PassReason),
    /// None, because the client left first.
    Canceled,
}

/// A request and its response. It holds no credential. Text from the client is cut at 256 bytes and is not
/// escaped. An absent text is empty.
#[derive(Clone, Debug, Default)]
pub struct RequestRecord {
    /// A keyed hash of the client's credential, or else of its address.
    pub client: u64,
    /// Whether the request has a token or a verified certificate.
    pub has_credential: bool,
    /// The user's name, if a certificate has it or upstream has already given it.
    pub user: Option<Arc<str>>,
    /// The address of the client's connection.
    pub address: Option<IpAddr>,
    /// The `User-Agent` header.
    pub user_agent: Box<str>,
    /// The label `verb`.
    pub verb: &'static str,
    /// The label `resource`.
    pub resource: Arc<str>,
    /// The path, without the query.
    pub path: Box<str>,
    /// The namespace.
    pub namespace: Box<str>,
    /// The `labelSelector` of a list, watch or deletecollection.
    pub label_selector: Box<str>,
    /// Its `fieldSelector`.
    pub field_selector: Box<str>,
    /// Its `shardSelector`.
    pub shard_selector: Box<str>,
    /// The parameter `resourceVersion`.
    pub resource_version: Box<str>,
    /// The `Audit-ID` of the response, or else of the request.
    pub audit_id: Box<str>,
    /// The trace ID of a well-formed `traceparent` header.
    pub trace_id: Option<Box<str>>,
    /// The origin of the response.
    pub source: Source,
    /// The [cause](Pass::cause) of a passed request.
    pub cause: Option<&'static str>,
    /// The status code; 499 if the client left first.
    pub code: u16,
    /// Whether [`Stage::Opened`] precedes [`Stage::Finished`].
    pub is_long_running: bool,
}

impl Source {
    /// The value of the label `source`.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Mirror => "mirror",
            Self::Passed(reason) => reason.label(),
            Self::Canceled => "canceled",
        }
    }

    /// Whether the request counts in the hit ratio. Writes, discovery and upgrades do not.
    pub fn is_read(self) -> bool {
        !matches!(self, Self::Passed(PassReason::NotARead | PassReason::Upgrade))
    }

    pub(super) fn of<B>(response: &Response<B>) -> Self {
        response.extensions().get::<Pass>().map_or(Self::Mirror, |pass| Self::Passed(pass.reason()))
    }
}

impl RequestRecord {
    /// The fields that are known before the response.
    pub(super) fn of(parts: &Parts, query: &Query, info: Option<&RequestInfo>) -> Self {
        let header = |name| parts.headers.get(name).map_or(&[][..], HeaderValue::as_bytes);
        let text = |text: Option<&str>| cut(text.unwrap_or_default().as_bytes());
        Self {
            client: identity_of(parts).credential,
            has_credential: bearer_token(header(AUTHORIZATION)).is_some()
                || parts.extensions.get::<Arc<CertificateUser>>().is_some(),
            address: parts.extensions.get::<PeerAddress>().map(|peer| peer.0),
            user_agent: cut(header(USER_AGENT)),
            path: cut(parts.uri.path().as_bytes()),
            namespace: text(info.map(|info| info.namespace.as_str())),
            label_selector: text(info.and_then(|info| info.label_selector.as_deref())),
            field_selector: text(info.and_then(|info| info.field_selector.as_deref())),
            shard_selector: text(query.get("shardSelector")),
            resource_version: text(query.get("resourceVersion")),
            audit_id: cut(header(AUDIT_ID)),
            trace_id: trace_id(header(TRACE_PARENT)),
            ..Self::default()
        }
    }

    pub(super) fn add_response<B>(&mut self, response: &Response<B>) {
        if let Some(id) = response.headers().get(AUDIT_ID) {
            self.audit_id = cut(id.as_bytes());
        }
        self.cause = response.extensions().get().copied().and_then(Pass::cause);
    }
}

/// Whether the response is a watch from a mirror whose initial events came from the apiserver.
pub(super) fn is_listed_upstream<B>(response: &Response<B>) -> bool {
    response.headers().get("weir-answered-by").is_some_and(|source| source == "mirror; list")
}

/// Parses a request that is not a read of objects.
pub(super) fn parse(parts: &Parts) -> (Query, Option<RequestInfo>) {
    let query = Query::parse(parts.uri.query().unwrap_or_default());
    let info = RequestInfo::parse(parts.method.as_str(), parts.uri.path(), &query).ok();
    (query, info)
}

pub(super) fn cut(bytes: &[u8]) -> Box<str> {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(MAX_TEXT_BYTES)]);
    // A replacement character is longer than the byte that it replaces.
    let mut ends = (0..=text.len().min(MAX_TEXT_BYTES)).rev();
    text[..ends.find(|end| text.is_char_boundary(*end)).unwrap_or(0)].into()
}

/// The second field of a W3C `traceparent`: 32 hexadecimal digits.
fn trace_id(header: &[u8]) -> Option<Box<str>> {
    let id = header.split(|byte| *byte == b'-').nth(1)?;
    (id.len() == 32 && id.iter().all(u8::is_ascii_hexdigit)).then(|| cut(id))
}
