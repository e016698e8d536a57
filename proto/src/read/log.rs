//! Replays of one interest's log. A response may end before `to`; it covers only the intervals of its
//! statements.

use std::sync::Arc;

use weir_core::message::{InterestEvent, LogRequest, ShardReadError};
use weir_core::object::ObjectSchema;
use weir_core::selector::FieldTable;
use weir_core::statement::Statement;
use weir_core::{History, MirrorId, ResourceVersion};

use crate::error::ProtocolError;
use crate::hello::{ProtocolRange, check_hello};
use crate::interest::{NamedInterest, interest};
use crate::parts::{MirrorRange, convert_all, event_kind, mirror, object, required, slots, statement};
use crate::wire;

/// A request for the events of an interest in (after, to].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// The mirror and slots to read.
    pub range: MirrorRange,
    /// The objects whose events to return.
    pub interest: NamedInterest,
    /// Exclusive start.
    pub after: ResourceVersion,
    /// Inclusive end.
    pub to: ResourceVersion,
    /// The history that both revisions belong to.
    pub history: History,
}

/// A message in the response to [`Log`].
#[derive(Clone, Debug)]
pub enum LogResponse {
    /// A part of the log.
    Statement {
        /// The mirror and slots that the statement covers.
        range: MirrorRange,
        /// The interest's events.
        statement: Statement<InterestEvent>,
    },
    /// The node cannot serve the rest; no more statements follow.
    Error(ShardReadError),
}

impl Log {
    /// Converts a store request whose fields refer to `table`.
    pub fn of(mirror: &MirrorId, request: &LogRequest, table: &FieldTable) -> Result<Self, ProtocolError> {
        let LogRequest { history, interest, slots, after, to } = request;
        Ok(Self {
            range: MirrorRange { mirror: mirror.clone(), slots: *slots },
            interest: NamedInterest::of(interest, table)?,
            after: *after,
            to: *to,
            history: *history,
        })
    }

    /// Converts to a store request, resolving fields against `table`.
    pub fn resolve(self, table: &FieldTable) -> Result<LogRequest, ProtocolError> {
        let Self { range, interest, after, to, history } = self;
        let interest = Arc::new(interest.resolve(table)?);
        Ok(LogRequest { history, interest, slots: range.slots, after, to })
    }
}

impl From<&Log> for wire::Log {
    fn from(log: &Log) -> Self {
        let Log { range: MirrorRange { mirror, slots }, interest, after, to, history } = log;
        Self {
            hello: Some(ProtocolRange::OURS.hello()),
            mirror: Some(mirror.into()),
            interest: Some(interest.into()),
            slots: Some(slots.into()),
            after: after.get(),
            to: to.get(),
            history: history.get(),
        }
    }
}

impl TryFrom<wire::Log> for Log {
    type Error = ProtocolError;

    fn try_from(log: wire::Log) -> Result<Self, ProtocolError> {
        check_hello(log.hello)?;
        if log.after > log.to {
            return Err(ProtocolError::Invalid("to"));
        }
        Ok(Self {
            range: MirrorRange { mirror: mirror(log.mirror)?, slots: slots(log.slots)? },
            interest: interest(log.interest)?,
            after: ResourceVersion::new(log.after),
            to: ResourceVersion::new(log.to),
            history: History::new(log.history),
        })
    }
}

impl LogResponse {
    /// Validates a message against the mirror's schema.
    pub fn read(response: wire::LogResponse, schema: &ObjectSchema) -> Result<Self, ProtocolError> {
        use wire::log_response::Message;
        Ok(match required(response.message, "log_response.message")? {
            Message::Statement(encoded) => {
                let range = MirrorRange { mirror: mirror(encoded.mirror)?, slots: slots(encoded.slots)? };
                let event = |event: wire::InterestEvent| {
                    let kind = event_kind(event.kind)?;
                    let object = object(event.object, schema)?;
                    Ok(InterestEvent { rv: object.rv(), kind, object })
                };
                let events = convert_all(encoded.events, event)?;
                Self::Statement {
                    range,
                    statement: statement(encoded.source, encoded.after, encoded.to, events)?,
                }
            }
            Message::Error(error) => Self::Error(error.try_into()?),
        })
    }
}

impl From<&LogResponse> for wire::LogResponse {
    fn from(response: &LogResponse) -> Self {
        use wire::log_response::Message;
        let message = match response {
            LogResponse::Statement { range: MirrorRange { mirror, slots }, statement } => {
                let event = |InterestEvent { rv: _, kind, object }: &InterestEvent| wire::InterestEvent {
                    kind: wire::EventKind::from(*kind).into(),
                    object: Some((&**object).into()),
                };
                Message::Statement(wire::LogStatement {
                    mirror: Some(mirror.into()),
                    source: statement.source().0,
                    slots: Some(slots.into()),
                    after: statement.after().get(),
                    to: statement.to().get(),
                    events: statement.events().iter().map(event).collect(),
                })
            }
            LogResponse::Error(error) => Message::Error(error.into()),
        };
        Self { message: Some(message) }
    }
}
