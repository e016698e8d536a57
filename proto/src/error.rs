//! Protocol violations, which are always the sender's fault. A read that a node cannot serve is not an error
//! of this kind but a regular message, `ShardReadError`.

use tonic::Status;

/// A message that violates the protocol. Fields are named as in the `.proto` files.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ProtocolError {
    /// A required field is not set.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// A field has an invalid value.
    #[error("{0} is invalid")]
    Invalid(&'static str),
    /// The bytes cannot be decoded.
    #[error("undecodable message")]
    Undecodable(#[from] prost::DecodeError),
    /// The peers have no protocol version in common.
    #[error("no common protocol version: the peer supports versions {oldest} to {newest}")]
    Version {
        /// The peer's oldest version.
        oldest: u32,
        /// The peer's newest version.
        newest: u32,
    },
}

impl From<ProtocolError> for Status {
    fn from(error: ProtocolError) -> Self {
        let message = error.to_string();
        match error {
            ProtocolError::Missing(_) | ProtocolError::Invalid(_) | ProtocolError::Undecodable(_) => {
                Self::invalid_argument(message)
            }
            ProtocolError::Version { .. } => Self::failed_precondition(message),
        }
    }
}
