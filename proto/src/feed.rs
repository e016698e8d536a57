//! Messages of the feed service: a mirror's log and lists, and freshness proofs. Each statement repeats its
//! mirror and slots, so that one from another subscription cannot be applied by mistake.

mod prove;
mod prove_call;
mod written;

use tonic::Request;
use weir_core::message::{Change, ChangeKind, FeedMessage, ListChunk, ListId};
use weir_core::mirror::{MirrorFacts, MirrorSpec};
use weir_core::object::ObjectSchema;
use weir_core::release::{ContentRelease, ReleaseAnnouncement};
use weir_core::statement::{SourceId, Statement};
use weir_core::{History, ResourceVersion};

pub use prove::{Entry, Proof, Prove};
pub use prove_call::{CompareResponse, FeedState, FeedStatus, ProveRequest, ProveResponse};

use crate::error::ProtocolError;
use crate::hello::{Protocol, ProtocolRange};
use crate::parts::{
    MirrorRange, convert_all, mirror, object, objects, required, slots, statement, wire_objects,
};
use crate::{metadata, wire};

/// A shard node's request to subscribe to a mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscribe {
    /// The subscriber's protocol versions.
    pub versions: ProtocolRange,
    /// The mirror and slots to subscribe to.
    pub range: MirrorRange,
    /// The revision up to which the subscriber has everything; `None` if it is empty.
    pub after: Option<ResourceVersion>,
    /// The subscriber's history.
    pub history: History,
    /// The apiserver release that serialized its content. `None` counts as unknown.
    pub writer: Option<ContentRelease>,
}

/// A call of `Feed.Subscribe`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscribeRequest {
    /// The subscription.
    pub subscribe: Subscribe,
    /// Whether the caller reads only the statements that the feed has fetched for its other subscribers.
    pub is_passive: bool,
}

/// A message in the ordered stream from a feed to a subscriber.
#[derive(Clone, Debug)]
pub enum FeedResponse {
    /// The first message, sent once.
    Subscribed(Subscribed),
    /// A part of the log.
    Statement {
        /// The mirror and slots that the statement covers.
        range: MirrorRange,
        /// The changes.
        statement: Statement<Change>,
    },
    /// A part of a list.
    List {
        /// The upstream connection that it was read on; 0 if there is none.
        source: SourceId,
        /// The chunk.
        chunk: ListChunk,
    },
    /// Upstream was rolled back and this history started. The subscriber drops everything, and a list
    /// follows.
    Restored(History),
    /// Updated facts about the mirror.
    Facts(MirrorFacts),
    /// The apiserver release that serializes the following events.
    Written(ReleaseAnnouncement),
}

/// Confirms a subscription.
#[derive(Clone, Debug)]
pub struct Subscribed {
    /// The negotiated protocol version.
    pub protocol: Protocol,
    /// The feed's upstream watch; 0 while it has none.
    pub source: SourceId,
    /// The feed's position.
    pub at: ResourceVersion,
    /// The mirror.
    pub spec: MirrorSpec,
    /// The mirror's facts, if the feed knows them yet.
    pub facts: Option<MirrorFacts>,
    /// The feed's history.
    pub history: History,
}

impl SubscribeRequest {
    /// Encodes the call.
    pub fn to_request(&self) -> Request<wire::Subscribe> {
        let mut request = Request::new(wire::Subscribe::from(&self.subscribe));
        metadata::set_flag(request.metadata_mut(), metadata::PASSIVE, self.is_passive);
        request
    }

    /// Validates a call.
    pub fn from_request(request: Request<wire::Subscribe>) -> Result<Self, ProtocolError> {
        let is_passive = request.metadata().contains_key(metadata::PASSIVE);
        Ok(Self { subscribe: request.into_inner().try_into()?, is_passive })
    }
}

impl From<&Subscribe> for wire::Subscribe {
    fn from(subscribe: &Subscribe) -> Self {
        let Subscribe { versions, range: MirrorRange { mirror, slots }, after, history, writer } = subscribe;
        Self {
            hello: Some(versions.hello()),
            mirror: Some(mirror.into()),
            slots: Some(slots.into()),
            after: after.map(ResourceVersion::get),
            history: history.get(),
            writer: writer.map(wire::Writer::from),
        }
    }
}

impl TryFrom<wire::Subscribe> for Subscribe {
    type Error = ProtocolError;

    fn try_from(subscribe: wire::Subscribe) -> Result<Self, ProtocolError> {
        Ok(Self {
            versions: required(subscribe.hello, "hello")?.try_into()?,
            range: MirrorRange { mirror: mirror(subscribe.mirror)?, slots: slots(subscribe.slots)? },
            after: subscribe.after.map(ResourceVersion::new),
            history: History::new(subscribe.history),
            writer: subscribe.writer.map(ContentRelease::from),
        })
    }
}

impl FeedResponse {
    /// Wraps a feed message for a subscriber of `range`. `source` is the feed's upstream connection.
    pub fn of(message: FeedMessage, range: MirrorRange, source: SourceId) -> Self {
        match message {
            FeedMessage::Statement(statement) => Self::Statement { range, statement },
            FeedMessage::List(chunk) => Self::List { source, chunk },
            FeedMessage::Restored(history) => Self::Restored(history),
            FeedMessage::Written(written) => Self::Written(written),
        }
    }

    /// Validates a message against the mirror's schema. The first message, `Subscribed`, has no objects, so a
    /// bare schema is enough for it.
    pub fn read(response: wire::FeedResponse, schema: &ObjectSchema) -> Result<Self, ProtocolError> {
        use wire::feed_response::Message;
        Ok(match required(response.message, "feed_response.message")? {
            Message::Subscribed(subscribed) => Self::Subscribed(subscribed.try_into()?),
            Message::Statement(encoded) => {
                let range = MirrorRange { mirror: mirror(encoded.mirror)?, slots: slots(encoded.slots)? };
                let events = convert_all(encoded.events, |event| change(event, schema))?;
                Self::Statement {
                    range,
                    statement: statement(encoded.source, encoded.after, encoded.to, events)?,
                }
            }
            Message::List(chunk) => Self::List {
                source: SourceId(chunk.source),
                chunk: ListChunk {
                    list: ListId(chunk.list),
                    at: ResourceVersion::new(chunk.at),
                    seq: chunk.seq,
                    is_last: chunk.is_last,
                    objects: objects(chunk.objects, schema)?,
                },
            },
            Message::Restored(history) => Self::Restored(History::new(history)),
            Message::Facts(facts) => Self::Facts(facts.try_into()?),
            Message::Written(written) => Self::Written(written.try_into()?),
        })
    }
}

impl From<&FeedResponse> for wire::FeedResponse {
    fn from(response: &FeedResponse) -> Self {
        use wire::feed_response::Message;
        let message = match response {
            FeedResponse::Subscribed(subscribed) => Message::Subscribed(subscribed.into()),
            FeedResponse::Statement { range: MirrorRange { mirror, slots }, statement } => {
                Message::Statement(wire::FeedStatement {
                    mirror: Some(mirror.into()),
                    source: statement.source().0,
                    slots: Some(slots.into()),
                    after: statement.after().get(),
                    to: statement.to().get(),
                    events: statement.events().iter().map(wire::Change::from).collect(),
                })
            }
            FeedResponse::List { source, chunk: ListChunk { list, at, seq, is_last, objects } } => {
                Message::List(wire::ListChunk {
                    list: list.0,
                    source: source.0,
                    at: at.get(),
                    seq: *seq,
                    is_last: *is_last,
                    objects: wire_objects(objects),
                })
            }
            FeedResponse::Restored(history) => Message::Restored(history.get()),
            FeedResponse::Facts(facts) => Message::Facts(facts.into()),
            FeedResponse::Written(written) => Message::Written(written.into()),
        };
        Self { message: Some(message) }
    }
}

impl From<&Change> for wire::Change {
    fn from(change: &Change) -> Self {
        let Change { rv: _, kind, object } = change;
        let kind = match kind {
            ChangeKind::Put => wire::ChangeKind::Put,
            ChangeKind::Delete => wire::ChangeKind::Delete,
        };
        Self { kind: kind.into(), object: Some((&**object).into()) }
    }
}

fn change(change: wire::Change, schema: &ObjectSchema) -> Result<Change, ProtocolError> {
    let kind = match wire::ChangeKind::try_from(change.kind) {
        Ok(wire::ChangeKind::Put) => ChangeKind::Put,
        Ok(wire::ChangeKind::Delete) => ChangeKind::Delete,
        Ok(wire::ChangeKind::Unspecified) => return Err(ProtocolError::Missing("change.kind")),
        Err(_) => return Err(ProtocolError::Invalid("change.kind")),
    };
    let object = object(change.object, schema)?;
    Ok(Change { rv: object.rv(), kind, object })
}

impl From<&Subscribed> for wire::Subscribed {
    fn from(subscribed: &Subscribed) -> Self {
        let Subscribed { protocol, source, at, spec, facts, history } = subscribed;
        Self {
            protocol: protocol.number(),
            source: source.0,
            at: at.get(),
            spec: Some(spec.into()),
            facts: facts.as_ref().map(wire::MirrorFacts::from),
            history: history.get(),
        }
    }
}

impl TryFrom<wire::Subscribed> for Subscribed {
    type Error = ProtocolError;

    fn try_from(subscribed: wire::Subscribed) -> Result<Self, ProtocolError> {
        Ok(Self {
            protocol: ProtocolRange::OURS.validate_choice(subscribed.protocol)?,
            source: SourceId(subscribed.source),
            at: ResourceVersion::new(subscribed.at),
            spec: required(subscribed.spec, "spec")?.try_into()?,
            facts: subscribed.facts.map(MirrorFacts::try_from).transpose()?,
            history: History::new(subscribed.history),
        })
    }
}
