//! The ways in which a read goes wrong. A failed request is counted, and the others end the run.

use super::{Endpoint, RunError};
use crate::check::Violation;
use crate::client::RequestError;
use crate::decode::DecodeError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    /// The request failed, or its stream broke or had an ERROR event.
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Wrong(#[from] Violation),
}

impl ReadError {
    /// The failure to count, or else the error that ends the run.
    pub(crate) fn into_failure(self, endpoint: &Endpoint, path: &str) -> Result<RequestError, RunError> {
        match self {
            Self::Request(error) => Ok(error),
            Self::Decode(error) => Err(endpoint.decode_error(path, error)),
            Self::Wrong(violation) => Err(endpoint.violation_error(path, violation)),
        }
    }
}
