//! Snapshot reads. The last chunk is marked; a stream that ends without it was truncated and is not a
//! snapshot.

use std::sync::Arc;

use weir_core::message::{ShardReadError, SnapshotChunk, SnapshotRequest, SnapshotStart};
use weir_core::object::ObjectSchema;
use weir_core::selector::FieldTable;
use weir_core::{History, MirrorId, Object, ResourceVersion};

use super::EntryChunk;
use crate::buf_list::BufList;
use crate::error::ProtocolError;
use crate::hello::{ProtocolRange, check_hello};
use crate::interest::{NamedInterest, interest};
use crate::parts::{MirrorRange, key, mirror, objects, required, shared_objects, slots, wire_objects};
use crate::{framing, wire};

/// A request for the objects that match an interest at exactly one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct List {
    /// The mirror and slots to read.
    pub range: MirrorRange,
    /// The objects to return.
    pub interest: NamedInterest,
    /// The revision.
    pub at: ResourceVersion,
    /// The key to start from; `None` for the first.
    pub from: Option<SnapshotStart>,
    /// The most objects in the whole response; `usize::MAX` means no limit.
    pub max_objects: usize,
    /// The history that the revision belongs to.
    pub history: History,
    /// If not 0, `Snapshots.Read` responds with up to this many entries, unless the objects are few.
    pub max_entries: usize,
}

/// A message in the response to [`List`].
#[derive(Clone, Debug)]
pub enum ListResponse {
    /// A chunk. The last one is marked.
    Chunk(SnapshotChunk),
    /// The whole response to a request with `max_entries`.
    Entries(EntryChunk),
    /// The node cannot serve the rest; no more chunks follow.
    Error(ShardReadError),
}

impl List {
    /// Converts a store request whose fields refer to `table`.
    pub fn of(
        mirror: &MirrorId,
        request: &SnapshotRequest,
        table: &FieldTable,
    ) -> Result<Self, ProtocolError> {
        let SnapshotRequest { history, interest, slots, at, from, max_objects } = request;
        Ok(Self {
            range: MirrorRange { mirror: mirror.clone(), slots: *slots },
            interest: NamedInterest::of(interest, table)?,
            at: *at,
            from: from.clone(),
            max_objects: *max_objects,
            history: *history,
            max_entries: 0,
        })
    }

    /// Converts to a store request, resolving fields against `table`.
    pub fn resolve(self, table: &FieldTable) -> Result<SnapshotRequest, ProtocolError> {
        let Self { range, interest, at, from, max_objects, history, max_entries: _ } = self;
        let interest = Arc::new(interest.resolve(table)?);
        Ok(SnapshotRequest { history, interest, slots: range.slots, at, from, max_objects })
    }
}

impl From<&List> for wire::List {
    fn from(list: &List) -> Self {
        let List {
            range: MirrorRange { mirror, slots },
            interest,
            at,
            from,
            max_objects,
            history,
            max_entries,
        } = list;
        Self {
            hello: Some(ProtocolRange::OURS.hello()),
            mirror: Some(mirror.into()),
            interest: Some(interest.into()),
            slots: Some(slots.into()),
            at: at.get(),
            start: from.as_ref().map(wire::Start::from),
            max_objects: (*max_objects != usize::MAX).then_some(*max_objects as u64),
            history: history.get(),
            max_entries: *max_entries as u64,
        }
    }
}

impl TryFrom<wire::List> for List {
    type Error = ProtocolError;

    fn try_from(list: wire::List) -> Result<Self, ProtocolError> {
        check_hello(list.hello)?;
        let max_objects = match list.max_objects {
            None => usize::MAX,
            Some(0) => return Err(ProtocolError::Invalid("max_objects")),
            Some(max) => usize::try_from(max).unwrap_or(usize::MAX),
        };
        Ok(Self {
            range: MirrorRange { mirror: mirror(list.mirror)?, slots: slots(list.slots)? },
            interest: interest(list.interest)?,
            at: ResourceVersion::new(list.at),
            from: list.start.map(SnapshotStart::try_from).transpose()?,
            max_objects,
            history: History::new(list.history),
            max_entries: usize::try_from(list.max_entries).unwrap_or(usize::MAX),
        })
    }
}

impl ListResponse {
    /// Validates a message against the mirror's schema.
    pub fn read(response: wire::ListResponse, schema: &ObjectSchema) -> Result<Self, ProtocolError> {
        Self::read_with(response, |chunk| objects(chunk, schema))
    }

    /// Like [`Self::read`], but each object keeps the message's buffer alive instead of copying from it.
    pub fn read_shared(response: wire::ListResponse, schema: &ObjectSchema) -> Result<Self, ProtocolError> {
        Self::read_with(response, |chunk| shared_objects(chunk, schema))
    }

    /// Encodes the message with its gRPC prefix, around references to the objects' bytes.
    pub fn encode_shared(&self) -> BufList {
        match self {
            Self::Chunk(chunk) => super::chunk::encode(chunk),
            Self::Entries(_) | Self::Error(_) => framing::encode(&wire::ListResponse::from(self)).into(),
        }
    }

    fn read_with(
        response: wire::ListResponse,
        read_objects: impl FnOnce(Vec<wire::Object>) -> Result<Vec<Arc<Object>>, ProtocolError>,
    ) -> Result<Self, ProtocolError> {
        use wire::list_response::Message;
        use wire::snapshot_chunk::Rest;
        Ok(match required(response.message, "list_response.message")? {
            Message::Chunk(wire::SnapshotChunk { objects: chunk, rest }) => {
                let next = match required(rest, "chunk.rest")? {
                    Rest::Next(next) => Some(key(&next, "chunk.next")?),
                    Rest::End(wire::Nothing {}) => None,
                };
                Self::Chunk(SnapshotChunk { objects: read_objects(chunk)?, next })
            }
            Message::Entries(chunk) => Self::Entries(chunk.try_into()?),
            Message::Error(error) => Self::Error(error.try_into()?),
        })
    }
}

impl From<&ListResponse> for wire::ListResponse {
    fn from(response: &ListResponse) -> Self {
        use wire::list_response::Message;
        use wire::snapshot_chunk::Rest;
        let message = match response {
            ListResponse::Chunk(SnapshotChunk { objects, next }) => {
                let end = Rest::End(wire::Nothing {});
                let rest = next.as_ref().map_or(end, |next| Rest::Next(next.to_string()));
                Message::Chunk(wire::SnapshotChunk { objects: wire_objects(objects), rest: Some(rest) })
            }
            ListResponse::Entries(chunk) => Message::Entries(chunk.into()),
            ListResponse::Error(error) => Message::Error(error.into()),
        };
        Self { message: Some(message) }
    }
}
