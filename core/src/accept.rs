//! Content negotiation, matching kube-apiserver.
//!
//! kube-apiserver checks `Accept` twice: its router looks at the bare media types, then its handlers look at
//! the clauses with their parameters. Custom resources skip the router. Errors are negotiated separately,
//! regardless of what the resource supports, so an error's encoding can differ from that of a successful
//! response.

mod clause;
#[cfg(test)]
mod tests;

use crate::query::Query;
use crate::status::Status;
use clause::clauses;

/// Size in bytes above which a response body is compressed, if the client accepts gzip.
pub const GZIP_ABOVE_BYTES: usize = 131_072;

const MEDIA: &str = "application/json, application/yaml, application/vnd.kubernetes.protobuf";
const STREAM_MEDIA: &str = "application/json;stream=watch, application/vnd.kubernetes.protobuf;stream=watch";

/// The parts of a request that content negotiation reads.
#[derive(Clone, Copy, Debug)]
pub struct NegotiationRequest<'a> {
    /// The first `Accept` header. A missing header is treated as empty.
    pub accept: Option<&'a str>,
    /// The `User-Agent` header.
    pub user_agent: Option<&'a str>,
    /// The query string, undecoded.
    pub raw_query: &'a str,
    /// The decoded query.
    pub query: &'a Query,
}

/// The verb of a read request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadVerb {
    /// List a collection.
    List,
    /// Get one object.
    Get,
    /// Watch for events.
    Watch,
}

/// The serialization of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Encoding {
    /// Compact JSON with a trailing newline.
    Json,
    /// Indented JSON without a trailing newline.
    PrettyJson,
    /// YAML with keys in alphabetical order.
    Yaml,
    /// Protobuf in the envelope that starts with `k8s`.
    Protobuf,
}

/// The conversion that the `as` parameter of `Accept` requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Transform {
    /// No conversion.
    None,
    /// Metadata only, for gets and watches.
    PartialObjectMetadata(MetaVersion),
    /// Metadata only, for lists.
    PartialObjectMetadataList(MetaVersion),
    /// A server-side table, as `kubectl get` prints.
    Table(MetaVersion),
}

/// The `meta.k8s.io` version of a converted object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MetaVersion {
    /// `meta.k8s.io/v1`.
    V1,
    /// `meta.k8s.io/v1beta1`.
    V1Beta1,
}

/// The result of content negotiation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct NegotiatedFormat {
    /// The serialization.
    pub encoding: Encoding,
    /// The conversion applied before serialization.
    pub transform: Transform,
}

/// Negotiates the format of a response. Returns kube-apiserver's 406 if no media type is acceptable. Call it
/// before decoding the list options, to keep kube-apiserver's order of errors.
pub fn negotiate(
    request: &NegotiationRequest<'_>,
    verb: ReadVerb,
    family: Family,
) -> Result<NegotiatedFormat, Status> {
    let accept = request.accept.unwrap_or_default();
    if family == Family::BuiltIn && !is_routed(accept) {
        let streams = if verb == ReadVerb::Get { String::new() } else { format!(", {STREAM_MEDIA}") };
        let message = format!("406: Not Acceptable\n\nAvailable representations: {MEDIA}{streams}");
        return Err(Status::not_acceptable(message).with_details(crate::status::Details::default()));
    }
    if accept.is_empty() {
        return Ok(NegotiatedFormat {
            encoding: request.encoding(Media::Json, false),
            transform: Transform::None,
        });
    }
    for clause in clauses(accept) {
        for media in clause.matching_media() {
            if let Some(transform) = clause.transform_of(media, family) {
                return Ok(NegotiatedFormat {
                    encoding: request.encoding(media, clause.is_pretty()),
                    transform,
                });
            }
        }
    }
    Err(Status::not_acceptable(format!("only the following media types are accepted: {MEDIA}")))
}

/// Negotiates the encoding of an error response. Falls back to indented JSON.
pub fn negotiate_error(request: &NegotiationRequest<'_>) -> Encoding {
    let accept = request.accept.unwrap_or_default();
    if accept.is_empty() {
        return request.encoding(Media::Json, false);
    }
    let clauses = clauses(accept);

    clauses
        .iter()
        .filter(|clause| clause.is_plain())
        .find_map(|clause| {
            let media = clause.matching_media().find(|&media| clause.may_stream(media))?;
            Some(request.encoding(media, clause.is_pretty()))
        })
        .unwrap_or(Encoding::PrettyJson)
}

/// Whether the client accepts gzip. As in kube-apiserver, only the bare token counts: `gzip;q=1.0` does not.
pub fn accepts_gzip(accept_encoding: Option<&str>) -> bool {
    accept_encoding.unwrap_or_default().split(',').any(|token| token.trim() == "gzip")
}

/// A supported media type, without parameters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Media {
    Json,
    Yaml,
    Protobuf,
}

/// The media types in the order that a wildcard tries them.
const ALL_MEDIA: [Media; 3] = [Media::Json, Media::Yaml, Media::Protobuf];

/// Whether kube-apiserver's router accepts this `Accept` header.
fn is_routed(accept: &str) -> bool {
    accept.is_empty()
        || accept.split(',').any(|range| {
            let name = range.split(';').next().unwrap_or_default().trim_matches(' ');
            name == "*/*" || ALL_MEDIA.iter().any(|media| media.content_type() == name)
        })
}

impl NegotiationRequest<'_> {
    fn encoding(&self, media: Media, has_pretty_parameter: bool) -> Encoding {
        match media {
            Media::Json if has_pretty_parameter || self.is_pretty() => Encoding::PrettyJson,
            Media::Json => Encoding::Json,
            Media::Yaml => Encoding::Yaml,
            Media::Protobuf => Encoding::Protobuf,
        }
    }

    /// Whether to indent JSON. kube-apiserver reads the `pretty` parameter only if the raw query contains
    /// that word somewhere, and otherwise decides by `User-Agent`.
    fn is_pretty(&self) -> bool {
        let parameter =
            self.query.get("pretty").filter(|value| !value.is_empty() && self.raw_query.contains("pretty"));
        match parameter {
            Some(value) => matches!(value, "1" | "t" | "T" | "TRUE" | "true" | "True"),
            None => {
                let agent = self.user_agent.unwrap_or_default();
                ["curl", "Wget", "Mozilla/5.0"].iter().any(|browser| agent.starts_with(browser))
            }
        }
    }
}

impl Encoding {
    /// The `Content-Type` of a response. Media type parameters of the request are never echoed.
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Json | Self::PrettyJson => Media::Json.content_type(),
            Self::Yaml => Media::Yaml.content_type(),
            Self::Protobuf => Media::Protobuf.content_type(),
        }
    }
}

impl Media {
    fn content_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Yaml => "application/yaml",
            Self::Protobuf => "application/vnd.kubernetes.protobuf",
        }
    }
}

impl Status {
    /// Encodes the status as a response body.
    pub fn encode(&self, encoding: Encoding) -> Vec<u8> {
        match encoding {
            Encoding::Json => self.to_json().into_bytes(),
            Encoding::PrettyJson => self.to_pretty_json().into_bytes(),
            Encoding::Yaml => self.to_yaml().into_bytes(),
            Encoding::Protobuf => self.to_protobuf(),
        }
    }
}

pub use crate::resource::Family;
