//! Decodes the keys and revisions that verification needs from each response. It shares no decoder with weir,
//! so that a bug in weir's cannot hide itself.

mod events;
mod json;
mod protobuf;

use serde::Deserialize;
use weir_core::{ObjectKey, ResourceVersion};

pub(crate) use self::events::Frame;
pub(crate) use self::events::{Event, EventCache, EventKind};
pub(crate) use self::protobuf::frame as protobuf_frame;

/// A list, or a page of one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DecodedList {
    /// The list's resourceVersion.
    pub(crate) rv: ResourceVersion,
    /// The continue token; empty on the last page.
    pub(crate) next: String,
    /// The items, in response order.
    pub items: Vec<DecodedItem>,
}

/// An object of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodedItem {
    /// Its key.
    pub key: ObjectKey,
    /// Its revision.
    pub(crate) rv: ResourceVersion,
}

/// The fields of an object that the generator needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DecodedObject {
    /// Its key.
    pub(crate) key: ObjectKey,
    /// Its revision.
    pub(crate) rv: ResourceVersion,
    /// Its uid.
    pub(crate) uid: String,
    /// The node that it is bound to; empty if none.
    pub(crate) node: String,
    /// Its label `tier`; empty if none.
    pub(crate) tier: String,
    /// Whether it has the label that the generator gives to its objects.
    pub(crate) has_own_label: bool,
}

/// A response that cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// Invalid or unexpected JSON.
    #[error("invalid JSON")]
    Json(#[from] serde_json::Error),
    /// Invalid protobuf.
    #[error("invalid protobuf: {0}")]
    Protobuf(&'static str),
    /// An invalid resourceVersion.
    #[error("{0:?} is not a valid resourceVersion")]
    Revision(String),
    /// An unknown watch event type.
    #[error("unknown watch event type {0:?}")]
    EventType(String),
}

impl DecodedList {
    /// Decodes a JSON or protobuf list. Protobuf is recognized by its four-byte magic prefix.
    pub fn parse(body: &[u8]) -> Result<Self, DecodeError> {
        match body.strip_prefix(protobuf::MAGIC) {
            Some(rest) => protobuf::list(rest, revision),
            None => json::list(body, revision),
        }
    }

    /// Decodes a list or a Table of any resource.
    pub(crate) fn parse_any(body: &[u8]) -> Result<Self, DecodeError> {
        match body.strip_prefix(protobuf::MAGIC) {
            Some(rest) => protobuf::list(rest, revision_or_zero),
            None => json::list(body, revision_or_zero),
        }
    }
}

impl DecodedItem {
    /// Decodes one JSON or protobuf object of any resource.
    pub(crate) fn parse_any(body: &[u8]) -> Result<Self, DecodeError> {
        match body.strip_prefix(protobuf::MAGIC) {
            Some(rest) => protobuf::item(protobuf::unwrap(rest)?, revision_or_zero),
            None => json::item(&serde_json::from_slice(body)?, revision_or_zero),
        }
    }
}

impl DecodedObject {
    /// Decodes one JSON object.
    pub(crate) fn parse(body: &[u8]) -> Result<Self, DecodeError> {
        json::convert_object(serde_json::from_slice(body)?)
    }

    /// Decodes a JSON list into its revision and objects.
    pub(crate) fn parse_list(body: &[u8]) -> Result<(ResourceVersion, Vec<Self>), DecodeError> {
        json::objects(body)
    }
}

type ParseRevision = fn(&str) -> Result<ResourceVersion, DecodeError>;

/// Aggregated APIs need not have numeric revisions.
fn revision_or_zero(text: &str) -> Result<ResourceVersion, DecodeError> {
    Ok(text.parse().unwrap_or_default())
}

fn revision(text: &str) -> Result<ResourceVersion, DecodeError> {
    text.parse().map_err(|_| DecodeError::Revision(text.to_owned()))
}

/// The message of a `Status` body, or the first 200 characters of any other body.
pub(crate) fn status_message(body: &[u8]) -> String {
    Status::parse(body).message
}

/// The body of an error response, or the object of an ERROR event.
#[derive(Deserialize)]
pub(crate) struct Status {
    #[serde(default)]
    pub(crate) code: u16,
    pub(crate) message: String,
}

impl Status {
    fn parse(body: &[u8]) -> Self {
        let status = match body.strip_prefix(protobuf::MAGIC) {
            Some(rest) => protobuf::status(rest).ok(),
            None => serde_json::from_slice(body).ok(),
        };
        status.unwrap_or_else(|| Self {
            code: 0,
            message: String::from_utf8_lossy(body).trim().chars().take(200).collect(),
        })
    }
}

#[cfg(test)]
mod tests;
