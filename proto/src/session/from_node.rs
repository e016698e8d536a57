//! Session messages from a shard node. A flush carries all messages since the previous one, for all mirrors,
//! in order. They must be applied in that order: applying statements first would move positions past the
//! other messages.

use weir_core::message::{Delivery, EventKind, FromNode as NodeMessage, OpenId};
use weir_core::mirror::{MirrorFacts, MirrorSpec};
use weir_core::object::ObjectSchema;
use weir_core::statement::Statement;
use weir_core::{History, MirrorId, ResourceVersion, SlotSet};

use super::{MirrorNumber, edit};
use crate::error::ProtocolError;
use crate::hello::{Protocol, ProtocolRange};
use crate::parts::{convert_all, event_kind, mirror, object, required, slots, statement};
use crate::wire;

/// A message in the ordered stream from a shard node to a proxy.
#[derive(Clone, Debug)]
pub enum FromNode {
    /// The first message, sent once.
    Welcome {
        /// The negotiated protocol version.
        protocol: Protocol,
        /// The slots that the node holds.
        slots: SlotSet,
    },
    /// A mirror has been attached to the session.
    Attached(Attached),
    /// A mirror was refused or has stopped.
    Unmirrored {
        /// The mirror.
        mirror: MirrorId,
        /// The reason.
        reason: UnmirroredReason,
    },
    /// Updated facts about a mirror.
    Facts(MirrorNumber, MirrorFacts),
    /// A batch of messages from the attached mirrors.
    Flush(Vec<(MirrorNumber, FlushEntry)>),
}

/// A mirror that has been attached to a session.
#[derive(Clone, Debug)]
pub struct Attached {
    /// The number that identifies it in messages.
    pub mirror: MirrorNumber,
    /// The mirrored resource.
    pub spec: MirrorSpec,
    /// Its facts, if the node knows them yet.
    pub facts: Option<MirrorFacts>,
    /// The node's history of it.
    pub history: History,
}

/// The reason why a resource is not mirrored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum UnmirroredReason {
    /// Upstream has no such resource.
    NotServed,
    /// It does not support list or watch.
    NotWatchable,
    /// An aggregated API server serves it.
    Aggregated,
    /// Its selectable fields cannot be derived from its objects.
    Unselectable,
    /// Upstream does not serve it in this encoding.
    NotEncoded,
    /// The mirror policy, the memory limit or upstream forbids it.
    Forbidden,
}

/// A part of a flush.
#[derive(Clone, Debug)]
pub enum FlushEntry {
    /// A message from the mirror's shard.
    Node(NodeMessage),
    /// The store's new floor, which is only a hint for choosing a node.
    Floor(ResourceVersion),
}

impl FromNode {
    /// Validates a message. A proxy does not inspect objects, so a bare schema is enough for all mirrors.
    pub fn read(message: wire::FromNode, schema: &ObjectSchema) -> Result<Self, ProtocolError> {
        use wire::from_node::Message;
        Ok(match required(message.message, "from_node.message")? {
            Message::Welcome(welcome) => Self::Welcome {
                protocol: ProtocolRange::OURS.validate_choice(welcome.protocol)?,
                slots: slots(welcome.slots)?,
            },
            Message::Attached(attached) => Self::Attached(Attached {
                mirror: MirrorNumber::read(attached.mirror)?,
                spec: required(attached.spec, "spec")?.try_into()?,
                facts: attached.facts.map(MirrorFacts::try_from).transpose()?,
                history: History::new(attached.history),
            }),
            Message::Unmirrored(unmirrored) => Self::Unmirrored {
                mirror: mirror(unmirrored.mirror)?,
                reason: UnmirroredReason::read(unmirrored.reason)?,
            },
            Message::Facts(update) => {
                Self::Facts(MirrorNumber::read(update.mirror)?, required(update.facts, "facts")?.try_into()?)
            }
            Message::Flush(flush) => {
                let part = |entry: wire::FlushEntry| {
                    let mirror = MirrorNumber::read(entry.mirror)?;
                    Ok((mirror, FlushEntry::read(required(entry.message, "flush_entry.message")?, schema)?))
                };
                Self::Flush(convert_all(flush.entries, part)?)
            }
        })
    }
}

impl From<&FromNode> for wire::FromNode {
    fn from(message: &FromNode) -> Self {
        use wire::from_node::Message;
        let message = match message {
            FromNode::Welcome { protocol, slots } => {
                Message::Welcome(wire::Welcome { protocol: protocol.number(), slots: Some(slots.into()) })
            }
            FromNode::Attached(Attached { mirror, spec, facts, history }) => {
                Message::Attached(wire::Attached {
                    mirror: mirror.get(),
                    spec: Some(spec.into()),
                    facts: facts.as_ref().map(wire::MirrorFacts::from),
                    history: history.get(),
                })
            }
            FromNode::Unmirrored { mirror, reason } => Message::Unmirrored(wire::Unmirrored {
                mirror: Some(mirror.into()),
                reason: wire::UnmirroredReason::from(*reason).into(),
            }),
            FromNode::Facts(mirror, facts) => {
                Message::Facts(wire::FactsUpdate { mirror: mirror.get(), facts: Some(facts.into()) })
            }
            FromNode::Flush(parts) => Message::Flush(wire::Flush {
                entries: parts
                    .iter()
                    .map(|(mirror, entry)| wire::FlushEntry {
                        mirror: mirror.get(),
                        message: Some(entry.into()),
                    })
                    .collect(),
            }),
        };
        Self { message: Some(message) }
    }
}

impl FlushEntry {
    fn read(entry: wire::flush_entry::Message, schema: &ObjectSchema) -> Result<Self, ProtocolError> {
        use wire::flush_entry::Message as Entry;
        let at = ResourceVersion::new;
        Ok(Self::Node(match entry {
            Entry::Statement(wire::SessionStatement { source, after, to, events }) => {
                let events = convert_all(events, |event| delivery(event, schema))?;
                NodeMessage::Statement(statement(source, after, to, events)?)
            }
            Entry::Live(live) => NodeMessage::Live { id: OpenId(live.id), at: at(live.at) },
            Entry::NotMine(id) => NodeMessage::NotMine(OpenId(id)),
            Entry::Left(left) => NodeMessage::Left { id: OpenId(left.id), at: at(left.at) },
            Entry::TooOld(id) => NodeMessage::TooOld(OpenId(id)),
            Entry::Restored(wire::Restored { history: 0, .. }) => {
                return Err(ProtocolError::Missing("restored.history"));
            }
            Entry::Restored(restored) => NodeMessage::Restored {
                highest: at(restored.highest),
                history: History::new(restored.history),
            },
            Entry::History(history) => NodeMessage::History(History::new(history)),
            Entry::Named(named) => {
                NodeMessage::Named { id: OpenId(named.id), edit: edit(named.edit)?, at: at(named.at) }
            }
            Entry::Floor(floor) => return Ok(Self::Floor(at(floor))),
        }))
    }
}

impl From<&FlushEntry> for wire::flush_entry::Message {
    fn from(entry: &FlushEntry) -> Self {
        let message = match entry {
            FlushEntry::Node(message) => message,
            FlushEntry::Floor(floor) => return Self::Floor(floor.get()),
        };
        match message {
            NodeMessage::Statement(statement) => Self::Statement(statement.into()),
            NodeMessage::Live { id, at } => Self::Live(wire::Live { id: id.0, at: at.get() }),
            NodeMessage::NotMine(id) => Self::NotMine(id.0),
            NodeMessage::Left { id, at } => Self::Left(wire::Left { id: id.0, at: at.get() }),
            NodeMessage::TooOld(id) => Self::TooOld(id.0),
            NodeMessage::Restored { highest, history } => {
                Self::Restored(wire::Restored { highest: highest.get(), history: history.get() })
            }
            NodeMessage::History(history) => Self::History(history.get()),
            NodeMessage::Named { id, edit, at } => {
                Self::Named(wire::Named { id: id.0, edit: edit.get(), at: at.get() })
            }
        }
    }
}

impl From<&Statement<Delivery>> for wire::SessionStatement {
    fn from(statement: &Statement<Delivery>) -> Self {
        Self {
            source: statement.source().0,
            after: statement.after().get(),
            to: statement.to().get(),
            events: statement.events().iter().map(wire::Delivery::from).collect(),
        }
    }
}

impl From<&Delivery> for wire::Delivery {
    fn from(delivery: &Delivery) -> Self {
        let Delivery { rv, present, gone, tags } = delivery;
        let tag = |(id, kind): &(OpenId, EventKind)| wire::Tag {
            id: id.0,
            kind: wire::EventKind::from(*kind).into(),
        };
        Self {
            rv: rv.get(),
            present: present.as_ref().map(|object| (&**object).into()),
            gone: gone.as_ref().map(|object| (&**object).into()),
            tags: tags.iter().map(tag).collect(),
        }
    }
}

/// Validates an event, which must carry exactly the objects that its tags need.
fn delivery(delivery: wire::Delivery, schema: &ObjectSchema) -> Result<Delivery, ProtocolError> {
    let wire::Delivery { rv, present, gone, tags } = delivery;
    let tags = convert_all(tags, |tag| Ok((OpenId(tag.id), event_kind(tag.kind)?)))?;
    if tags.is_empty() {
        return Err(ProtocolError::Missing("delivery.tags"));
    }
    let has_deleted_tag = tags.iter().any(|(_, kind)| *kind == EventKind::Deleted);
    let has_other_tag = tags.iter().any(|(_, kind)| *kind != EventKind::Deleted);
    if has_other_tag != present.is_some() || has_deleted_tag != gone.is_some() {
        return Err(ProtocolError::Invalid("delivery.tags"));
    }
    let parse = |wire: Option<wire::Object>| wire.map(|wire| object(Some(wire), schema)).transpose();
    let present = parse(present)?;
    let gone = parse(gone)?;
    if present.iter().chain(&gone).any(|object| object.rv().get() != rv) {
        return Err(ProtocolError::Invalid("delivery.rv"));
    }
    Ok(Delivery { rv: ResourceVersion::new(rv), present, gone, tags })
}

impl UnmirroredReason {
    fn read(reason: i32) -> Result<Self, ProtocolError> {
        use wire::UnmirroredReason as Wire;
        match Wire::try_from(reason) {
            Ok(Wire::NotServed) => Ok(Self::NotServed),
            Ok(Wire::NotWatchable) => Ok(Self::NotWatchable),
            Ok(Wire::Aggregated) => Ok(Self::Aggregated),
            Ok(Wire::Unselectable) => Ok(Self::Unselectable),
            Ok(Wire::NotEncoded) => Ok(Self::NotEncoded),
            Ok(Wire::Forbidden) => Ok(Self::Forbidden),
            Ok(Wire::Unspecified) => Err(ProtocolError::Missing("unmirrored.reason")),
            Err(_) => Err(ProtocolError::Invalid("unmirrored.reason")),
        }
    }
}

impl From<UnmirroredReason> for wire::UnmirroredReason {
    fn from(reason: UnmirroredReason) -> Self {
        match reason {
            UnmirroredReason::NotServed => Self::NotServed,
            UnmirroredReason::NotWatchable => Self::NotWatchable,
            UnmirroredReason::Aggregated => Self::Aggregated,
            UnmirroredReason::Unselectable => Self::Unselectable,
            UnmirroredReason::NotEncoded => Self::NotEncoded,
            UnmirroredReason::Forbidden => Self::Forbidden,
        }
    }
}
