//! Streaming parser for list responses. It yields each item as soon as it is complete, and the list's
//! metadata at the end. It buffers at most one item and one chunk.

mod json;
mod protobuf;

use crate::representation::Format;
use crate::resource_version::ResourceVersion;
use json::JsonReader;
use protobuf::ProtobufReader;

/// The maximum size of one buffered value. kube-apiserver limits a request body, and so an object, to 3 MiB.
/// Some kinds are several times larger in JSON than in protobuf, and an escape can turn one byte into six.
const MAX_VALUE_BYTES: usize = 32 << 20;

/// An incremental parser for the body of a list response.
pub struct ListReader(Reader);

enum Reader {
    Json(JsonReader),
    Protobuf(ProtobufReader),
}

/// The fields of a list other than its items.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListEnvelope {
    /// The kind of the list, for example `PodList`.
    pub kind: String,
    /// The list's `apiVersion`.
    pub(crate) api_version: String,
    /// `metadata.resourceVersion`.
    pub resource_version: ResourceVersion,
    /// `metadata.continue`, or `None` if it is missing or empty, as on the last page of a custom resource.
    pub continue_token: Option<String>,
    /// `metadata.remainingItemCount`.
    pub(crate) remaining_item_count: Option<i64>,
    /// `metadata.shardInfo.selector`: the shard selector that upstream reports having applied.
    pub(crate) shard_selector: Option<String>,
    /// Whether the list has fields unknown to weir, which indicates a newer kube-apiserver.
    pub has_unknown_fields: bool,
}

/// A malformed list response.
#[derive(Debug, thiserror::Error)]
pub enum ListError {
    /// A syntax error.
    #[error("unexpected byte at offset {at} of the list")]
    Unexpected {
        /// The offset in the body.
        at: u64,
    },
    /// The body is truncated.
    #[error("the list is truncated at offset {at}")]
    Cut {
        /// The length of the body.
        at: u64,
    },
    /// A value exceeds the size limit, which is larger than any valid object.
    #[error("the value at offset {at} of the list exceeds {MAX_VALUE_BYTES} bytes")]
    TooLong {
        /// The offset of the value in the body.
        at: u64,
    },
    /// A field other than the items cannot be decoded.
    #[error("cannot decode {field} of the list")]
    Envelope {
        /// The field's name.
        field: &'static str,
        /// The decoding error.
        #[source]
        source: serde_json::Error,
    },
    /// `items` is missing or duplicated.
    #[error("the list must have exactly one items field")]
    Items,
    /// `metadata.resourceVersion` is missing or invalid.
    #[error("the list has no valid resourceVersion")]
    NoResourceVersion,
}

impl ListReader {
    /// Creates a parser for a body in `format`.
    pub fn new(format: Format) -> Self {
        Self(match format {
            Format::Json => Reader::Json(JsonReader::default()),
            Format::Protobuf => Reader::Protobuf(ProtobufReader::default()),
        })
    }

    /// Appends a chunk of the body. Drain [`Self::next_item`] before pushing the next one.
    pub fn push(&mut self, chunk: &[u8]) {
        match &mut self.0 {
            Reader::Json(reader) => reader.push(chunk),
            Reader::Protobuf(reader) => reader.push(chunk),
        }
    }

    /// Returns the next complete item, or `None` if more input is needed or no items remain.
    pub fn next_item(&mut self) -> Result<Option<&[u8]>, ListError> {
        match &mut self.0 {
            Reader::Json(reader) => reader.next_item(),
            Reader::Protobuf(reader) => reader.next_item(),
        }
    }

    /// Returns the list's metadata. Call it after the body has ended and all items have been read.
    pub fn finish(self) -> Result<ListEnvelope, ListError> {
        match self.0 {
            Reader::Json(reader) => reader.finish(),
            Reader::Protobuf(reader) => reader.finish(),
        }
    }
}
