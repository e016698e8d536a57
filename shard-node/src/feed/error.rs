//! Errors that end a feed's upstream connection or one of its side requests.

use std::time::Duration;

use weir_core::ResourceVersion;
use weir_upstream::{ConnectError, SendError};

use super::list::ListingError;
use super::request::RequestError;
use super::watch::WatchError;

/// The longest `Retry-After` that is obeyed in full. API Priority and Fairness asks for at most 32 s.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

/// The reason why a read failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("connect to upstream")]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    List(#[from] ListingError),
    #[error(transparent)]
    Watch(#[from] WatchError),
    #[error("no answer within {0:?}")]
    Silent(Duration),
    #[error("upstream is at {revision}, the feed or a subscriber was at {frontier} when it was asked")]
    WentBack { revision: ResourceVersion, frontier: ResourceVersion },
    #[error("upstream describes the resource otherwise than when the feed began")]
    Changed,
    #[error("upstream no longer serves the resource")]
    Unserved,
}

/// The evidence that a failure gives about the resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Served {
    /// No response was received.
    Unknown,
    /// Upstream responded, and the resource exists.
    Yes,
    /// The resource does not exist.
    No,
    /// Weir may not read it.
    Forbidden,
}

/// Applies a timeout to a request.
pub(super) async fn within<T>(limit: Duration, answer: impl Future<Output = T>) -> Result<T, ReadError> {
    tokio::time::timeout(limit, answer).await.map_err(|_| ReadError::Silent(limit))
}

// === impl ReadError ===

impl ReadError {
    /// Whether upstream no longer has the events after the requested revision, or they cannot be decoded.
    pub(super) fn is_expired(&self) -> bool {
        match self {
            Self::Watch(error) => error.is_expired() || error.requires_relist(),
            Self::Connect(_) | Self::Request(_) | Self::List(_) | Self::Silent(_) => false,
            Self::WentBack { .. } | Self::Changed | Self::Unserved => false,
        }
    }

    /// How long the instance has asked not to be sent another request.
    pub(super) fn retry_after(&self) -> Duration {
        let retry_after = match self {
            Self::Watch(error) => error.retry_after(),
            _ => self.request_error().map(RequestError::retry_after).unwrap_or_default(),
        };
        retry_after.min(MAX_RETRY_AFTER)
    }

    /// The HTTP status of a refused request.
    pub(super) fn code(&self) -> Option<u16> {
        self.request_error()?.code()
    }

    /// Whether a request failed because its connection is closed. After a GOAWAY, open streams still work.
    pub(super) fn is_connection_closed(&self) -> bool {
        matches!(self.request_error(), Some(RequestError::Send { source: SendError::Broken(_), .. }))
    }

    fn request_error(&self) -> Option<&RequestError> {
        match self {
            Self::Request(error)
            | Self::List(ListingError::Request(error))
            | Self::Watch(WatchError::Request(error)) => Some(error),
            _ => None,
        }
    }

    /// The evidence that this error gives about the resource.
    pub(super) fn served(&self) -> Served {
        match self {
            Self::Unserved => Served::No,
            Self::Request(error)
            | Self::List(ListingError::Request(error))
            | Self::Watch(WatchError::Request(error)) => match error.code() {
                Some(404) => Served::No,
                Some(403) => Served::Forbidden,
                Some(_) => Served::Yes,
                None => Served::Unknown,
            },
            Self::Connect(_) | Self::Silent(_) => Served::Unknown,
            Self::List(_) | Self::Watch(_) | Self::WentBack { .. } | Self::Changed => Served::Yes,
        }
    }
}
