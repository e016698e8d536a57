//! The top-level message types, and their conversion from bytes to validated form and back.

use prost::Message;
use weir_core::object::ObjectSchema;
use weir_proto::feed::{FeedResponse, Proof, Prove, Subscribe};
use weir_proto::read::{Count, CountResponse, List, ListResponse, Log, LogResponse, WindowRequest, Windows};
use weir_proto::session::{FromNode, ToNode};
use weir_proto::{ProtocolError, wire};

/// A validated message of any type.
#[derive(Clone, Debug)]
pub(crate) enum AnyMessage {
    Subscribe(Subscribe),
    FeedResponse(FeedResponse),
    Prove(Prove),
    Proof(Proof),
    ToNode(ToNode),
    FromNode(FromNode),
    List(List),
    ListResponse(ListResponse),
    Log(Log),
    LogResponse(LogResponse),
    Count(Count),
    CountResponse(CountResponse),
    WindowRequest(WindowRequest),
    Windows(Windows),
}

/// The names of all message types, as in the `.proto` files.
pub(crate) const KINDS: [&str; 14] = [
    "Subscribe",
    "FeedResponse",
    "Prove",
    "Proof",
    "ToNode",
    "FromNode",
    "List",
    "ListResponse",
    "Log",
    "LogResponse",
    "Count",
    "CountResponse",
    "WindowRequest",
    "Windows",
];

impl AnyMessage {
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Subscribe(_) => "Subscribe",
            Self::FeedResponse(_) => "FeedResponse",
            Self::Prove(_) => "Prove",
            Self::Proof(_) => "Proof",
            Self::ToNode(_) => "ToNode",
            Self::FromNode(_) => "FromNode",
            Self::List(_) => "List",
            Self::ListResponse(_) => "ListResponse",
            Self::Log(_) => "Log",
            Self::LogResponse(_) => "LogResponse",
            Self::Count(_) => "Count",
            Self::CountResponse(_) => "CountResponse",
            Self::WindowRequest(_) => "WindowRequest",
            Self::Windows(_) => "Windows",
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Subscribe(message) => wire::Subscribe::from(message).encode_to_vec(),
            Self::FeedResponse(message) => wire::FeedResponse::from(message).encode_to_vec(),
            Self::Prove(message) => wire::Prove::from(message).encode_to_vec(),
            Self::Proof(message) => wire::Proof::from(message).encode_to_vec(),
            Self::ToNode(message) => wire::ToNode::from(message).encode_to_vec(),
            Self::FromNode(message) => wire::FromNode::from(message).encode_to_vec(),
            Self::List(message) => wire::List::from(message).encode_to_vec(),
            Self::ListResponse(message) => wire::ListResponse::from(message).encode_to_vec(),
            Self::Log(message) => wire::Log::from(message).encode_to_vec(),
            Self::LogResponse(message) => wire::LogResponse::from(message).encode_to_vec(),
            Self::Count(message) => wire::Count::from(message).encode_to_vec(),
            Self::CountResponse(message) => wire::CountResponse::from(message).encode_to_vec(),
            Self::WindowRequest(message) => wire::WindowRequest::from(message).encode_to_vec(),
            Self::Windows(message) => wire::Windows::from(message).encode_to_vec(),
        }
    }

    pub(crate) fn read(kind: &str, bytes: &[u8]) -> Result<Self, ProtocolError> {
        let bare = ObjectSchema::bare();
        Ok(match kind {
            "Subscribe" => Self::Subscribe(wire::Subscribe::decode(bytes)?.try_into()?),
            "FeedResponse" => {
                Self::FeedResponse(FeedResponse::read(wire::FeedResponse::decode(bytes)?, &bare)?)
            }
            "Prove" => Self::Prove(wire::Prove::decode(bytes)?.try_into()?),
            "Proof" => Self::Proof(wire::Proof::decode(bytes)?.try_into()?),
            "ToNode" => Self::ToNode(wire::ToNode::decode(bytes)?.try_into()?),
            "FromNode" => Self::FromNode(FromNode::read(wire::FromNode::decode(bytes)?, &bare)?),
            "List" => Self::List(wire::List::decode(bytes)?.try_into()?),
            "ListResponse" => {
                Self::ListResponse(ListResponse::read(wire::ListResponse::decode(bytes)?, &bare)?)
            }
            "Log" => Self::Log(wire::Log::decode(bytes)?.try_into()?),
            "LogResponse" => Self::LogResponse(LogResponse::read(wire::LogResponse::decode(bytes)?, &bare)?),
            "Count" => Self::Count(wire::Count::decode(bytes)?.try_into()?),
            "CountResponse" => Self::CountResponse(wire::CountResponse::decode(bytes)?.try_into()?),
            "WindowRequest" => Self::WindowRequest(wire::WindowRequest::decode(bytes)?.try_into()?),
            "Windows" => Self::Windows(wire::Windows::decode(bytes)?.try_into()?),
            other => panic!("unknown message type {other}"),
        })
    }
}

/// Decodes a message and returns whether it is valid. A valid one must survive a round trip.
pub(crate) fn read(kind: &str, bytes: &[u8]) -> bool {
    let Ok(accepted) = AnyMessage::read(kind, bytes) else { return false };
    let reparsed = AnyMessage::read(kind, &accepted.encode()).unwrap_or_else(|error| {
        panic!("{kind} was accepted, but not after re-encoding: {error}: {bytes:02x?}")
    });
    assert_eq!(format!("{reparsed:?}"), format!("{accepted:?}"), "{kind} {bytes:02x?}");
    true
}

/// Decodes the same bytes as every message type.
pub(crate) fn check(bytes: &[u8]) {
    for kind in KINDS {
        read(kind, bytes);
    }
}
