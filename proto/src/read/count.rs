//! Counts of an interest at one revision, for `remainingItemCount` and for lists whose length has to be sent
//! before their items.

use std::sync::Arc;

use tonic::{Request, Response};
use weir_core::message::{CountRequest, ObjectCount, ShardReadError, SnapshotStart};
use weir_core::selector::FieldTable;
use weir_core::{Checksum, History, MirrorId, ResourceVersion};

use crate::error::ProtocolError;
use crate::hello::{ProtocolRange, check_hello};
use crate::interest::NamedInterest;
use crate::metadata::{CHECKSUM, number, set_flag};
use crate::parts::{MirrorRange, mirror, required, slots};
use crate::wire;

/// A request for the number of objects that match an interest at exactly one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Count {
    /// The mirror and slots to read.
    pub range: MirrorRange,
    /// The objects to count.
    pub interest: NamedInterest,
    /// The revision.
    pub at: ResourceVersion,
    /// The key to start from; `None` for the first.
    pub from: Option<SnapshotStart>,
    /// Counting may stop at this number; `usize::MAX` means no limit.
    pub at_most: usize,
    /// The history that the revision belongs to.
    pub history: History,
}

/// The response to [`Count`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CountResponse {
    /// The count.
    Counted(ObjectCount),
    /// The node cannot serve the request.
    Error(ShardReadError),
}

/// A call of `Shard.Count`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CountCall {
    /// Counts the objects. The response is a [`CountResponse`].
    Objects(Count),
    /// Computes the checksum of all objects in the slots. The response is a [`ChecksumResponse`].
    Checksum(Count),
}

/// The checksum of the objects' keys, uids and revisions, or the reason why the node cannot compute it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChecksumResponse(pub Result<Checksum, ShardReadError>);

impl CountCall {
    /// Encodes the call.
    pub fn to_request(&self) -> Request<wire::Count> {
        let (Self::Objects(count) | Self::Checksum(count)) = self;
        let mut request = Request::new(wire::Count::from(count));
        set_flag(request.metadata_mut(), CHECKSUM, matches!(self, Self::Checksum(_)));
        request
    }

    /// Validates a call.
    pub fn from_request(request: Request<wire::Count>) -> Result<Self, ProtocolError> {
        let wants_checksum = request.metadata().contains_key(CHECKSUM);
        let count = request.into_inner().try_into()?;
        Ok(if wants_checksum { Self::Checksum(count) } else { Self::Objects(count) })
    }
}

impl ChecksumResponse {
    /// Encodes the response, which counts no objects.
    pub fn to_response(self) -> Response<wire::CountResponse> {
        let message =
            self.0.map_or_else(CountResponse::Error, |_| CountResponse::Counted(ObjectCount::default()));
        let mut response = Response::new(wire::CountResponse::from(&message));
        if let Ok(checksum) = self.0 {
            response.metadata_mut().insert(CHECKSUM, checksum.get().into());
        }
        response
    }

    /// Validates a response.
    pub fn from_response(response: Response<wire::CountResponse>) -> Result<Self, ProtocolError> {
        let checksum = number(response.metadata(), CHECKSUM).map(Checksum::new);
        Ok(Self(match CountResponse::try_from(response.into_inner())? {
            CountResponse::Counted(_) => Ok(required(checksum, CHECKSUM)?),
            CountResponse::Error(error) => Err(error),
        }))
    }
}

impl Count {
    /// Converts a store request whose fields refer to `table`.
    pub fn of(mirror: &MirrorId, request: &CountRequest, table: &FieldTable) -> Result<Self, ProtocolError> {
        let CountRequest { history, interest, slots, at, from, at_most } = request;
        Ok(Self {
            range: MirrorRange { mirror: mirror.clone(), slots: *slots },
            interest: NamedInterest::of(interest, table)?,
            at: *at,
            from: from.clone(),
            at_most: *at_most,
            history: *history,
        })
    }

    /// Converts to a store request, resolving fields against `table`.
    pub fn resolve(self, table: &FieldTable) -> Result<CountRequest, ProtocolError> {
        let Self { range, interest, at, from, at_most, history } = self;
        let interest = Arc::new(interest.resolve(table)?);
        Ok(CountRequest { history, interest, slots: range.slots, at, from, at_most })
    }
}

impl From<&Count> for wire::Count {
    fn from(count: &Count) -> Self {
        let Count { range: MirrorRange { mirror, slots }, interest, at, from, at_most, history } = count;
        Self {
            hello: Some(ProtocolRange::OURS.hello()),
            mirror: Some(mirror.into()),
            scope: Some(interest.scope().into()),
            interest: (!interest.is_all()).then(|| interest.into()),
            slots: Some(slots.into()),
            at: at.get(),
            start: from.as_ref().map(wire::Start::from),
            history: history.get(),
            at_most: (*at_most != usize::MAX).then_some(*at_most as u64),
        }
    }
}

impl TryFrom<wire::Count> for Count {
    type Error = ProtocolError;

    fn try_from(count: wire::Count) -> Result<Self, ProtocolError> {
        check_hello(count.hello)?;
        let scope = required(count.scope, "scope")?.try_into()?;
        Ok(Self {
            range: MirrorRange { mirror: mirror(count.mirror)?, slots: slots(count.slots)? },
            interest: match count.interest {
                Some(interest) => interest.try_into()?,
                None => NamedInterest::all_of(scope),
            },
            at: ResourceVersion::new(count.at),
            from: count.start.map(SnapshotStart::try_from).transpose()?,
            at_most: count.at_most.map_or(usize::MAX, |max| usize::try_from(max).unwrap_or(usize::MAX)),
            history: History::new(count.history),
        })
    }
}

impl From<&CountResponse> for wire::CountResponse {
    fn from(response: &CountResponse) -> Self {
        use wire::count_response::Message;
        let (message, list_bytes) = match response {
            CountResponse::Counted(ObjectCount { objects, list_bytes }) => {
                (Message::Count(*objects as u64), *list_bytes)
            }
            CountResponse::Error(error) => (Message::Error(error.into()), 0),
        };
        Self { message: Some(message), list_bytes }
    }
}

impl TryFrom<wire::CountResponse> for CountResponse {
    type Error = ProtocolError;

    fn try_from(response: wire::CountResponse) -> Result<Self, ProtocolError> {
        use wire::count_response::Message;
        Ok(match required(response.message, "count_response.message")? {
            Message::Count(count) => {
                let objects = usize::try_from(count).unwrap_or(usize::MAX);
                Self::Counted(ObjectCount { objects, list_bytes: response.list_bytes })
            }
            Message::Error(error) => Self::Error(error.try_into()?),
        })
    }
}
