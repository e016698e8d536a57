//! Request errors of the load generator's client.

use std::time::Duration;

use http::{Method, StatusCode};

use crate::decode::DecodeError;

/// A failed request.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The server cannot be reached.
    #[error("cannot connect to {authority}")]
    Connect {
        /// The server.
        authority: String,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The connection failed.
    #[error("the connection failed")]
    Connection(#[source] hyper::Error),
    /// The path is not a valid URI.
    #[error("{0:?} is not a valid request path")]
    Path(String),
    /// The request timed out.
    #[error("no response within {} s", .0.as_secs())]
    Late(Duration),
    /// The server responded with a non-2xx status.
    #[error("{method} {path} returned {status}: {message}")]
    Refused {
        /// The request method.
        method: Method,
        /// The request path.
        path: String,
        /// The status code.
        status: StatusCode,
        /// The error message.
        message: String,
    },
    /// A stream ended before the expected data.
    #[error("the stream ended early")]
    Ended,
    /// The response to a write cannot be decoded as an object.
    #[error("cannot decode the response to a write")]
    Unreadable(#[source] Box<DecodeError>),
    /// The body was truncated.
    #[error("the response body was truncated")]
    Body(#[source] hyper::Error),
    /// The body is not valid gzip.
    #[error("cannot decompress the response")]
    Inflate(#[source] std::io::Error),
}

impl RequestError {
    /// The status, if the server sent one.
    pub(crate) fn status(&self) -> Option<StatusCode> {
        if let Self::Refused { status, .. } = self { Some(*status) } else { None }
    }

    /// Whether the error is permanent: a 4xx status other than 429.
    pub(crate) fn is_final(&self) -> bool {
        match self {
            Self::Refused { status, .. } => {
                status.is_client_error() && *status != StatusCode::TOO_MANY_REQUESTS
            }
            _ => false,
        }
    }
}
