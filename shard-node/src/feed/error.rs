//! Errors that end a feed's upstream connection or one of its side requests.

use std::time::Duration;

use weir_core::ResourceVersion;
use weir_core::object::list_reader::ListError;
use weir_upstream::{ConnectError, Retired, SendError};

use super::list::ListingError;
use super::request::RequestError;
use super::watch::WatchError;

/// The reason why a read failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("cannot connect to upstream")]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    List(#[from] ListingError),
    #[error(transparent)]
    Watch(#[from] WatchError),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error(
        "upstream is at revision {revision}, but the feed or a subscriber had already reached {frontier}"
    )]
    RevisionRegressed { revision: ResourceVersion, frontier: ResourceVersion },
    #[error("the event at revision {revision} came after a bookmark at {frontier}")]
    LateEvent { revision: ResourceVersion, frontier: ResourceVersion },
    #[error("the resource's definition has changed since the feed started")]
    ResourceChanged,
    #[error("the resource's definition has changed during a list")]
    Redefined,
    #[error("upstream no longer serves the resource")]
    NotServed,
    #[error("this apiserver is not ready, and another one is")]
    NotReady,
}

/// The evidence that a failure gives about the resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResourceStatus {
    /// No response was received.
    Unknown,
    /// Upstream responded, and the resource exists.
    Exists,
    /// The resource does not exist.
    NotFound,
    /// Weir may not read it.
    Forbidden,
}

/// Applies a timeout to a request.
pub(super) async fn with_timeout<T>(
    timeout: Duration,
    request: impl Future<Output = T>,
) -> Result<T, ReadError> {
    tokio::time::timeout(timeout, request).await.map_err(|_| ReadError::Timeout(timeout))
}

impl ReadError {
    /// Whether upstream no longer has the events after the requested revision, or they cannot be decoded.
    pub(super) fn is_expired(&self) -> bool {
        matches!(self, Self::Watch(error) if error.is_expired() || error.requires_relist())
    }

    /// Whether upstream has sent an event after a bookmark or an event with a later revision.
    pub(super) fn is_out_of_order(&self) -> bool {
        matches!(self, Self::Watch(WatchError::Order(_)) | Self::LateEvent { .. })
    }

    /// Whether a list has an item, a Table row or a field that weir cannot read. The next list will probably have it too.
    pub(super) fn is_unreadable_list(&self) -> bool {
        matches!(
            self,
            Self::List(
                ListingError::Object(_)
                    | ListingError::Page(ListError::Envelope { .. } | ListError::TooLong { .. })
            )
        )
    }

    /// How long the instance has asked clients to wait before the next request.
    pub(super) fn retry_after(&self) -> Duration {
        match self {
            Self::Watch(error) => error.retry_after(),
            _ => self.request_error().map_or_default(RequestError::retry_after),
        }
    }

    /// The HTTP status of a refused request.
    pub(super) fn code(&self) -> Option<u16> {
        self.request_error()?.code()
    }

    /// Whether a request failed because its connection is closed. After a GOAWAY, open streams still work.
    pub(super) fn is_connection_closed(&self) -> bool {
        match self.request_error() {
            Some(RequestError::Send { source: SendError::Broken(_), .. }) => true,
            Some(RequestError::Send { source: SendError::Credentials(cause), .. }) => cause.is::<Retired>(),
            _ => false,
        }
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
    pub(super) fn resource_status(&self) -> ResourceStatus {
        match (self, self.request_error().map(RequestError::code)) {
            (Self::NotServed, _) | (_, Some(Some(404))) => ResourceStatus::NotFound,
            (_, Some(Some(403))) => ResourceStatus::Forbidden,
            (Self::Connect(_) | Self::Timeout(_) | Self::NotReady, _) | (_, Some(None)) => {
                ResourceStatus::Unknown
            }
            _ => ResourceStatus::Exists,
        }
    }
}
