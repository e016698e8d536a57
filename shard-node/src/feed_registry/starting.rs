//! Resource discovery before a feed starts. Upstream instances are tried in turn, because an instance that is
//! down says nothing about the resource.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::timeout;
use tracing::debug;
use weir_core::mirror::MirrorSpec;
use weir_core::object::SchemaError;
use weir_core::{GroupResource, GroupVersionResource, MirrorId};
use weir_proto::session::Unmirrored;
use weir_upstream::{ConnectError, Connection, Role, Upstream};

use super::FeedStartError;
use crate::feed::discovery::{self, DescribeError};

/// The timeout for one instance. Remote subscribers wait meanwhile; see `FIRST_ANSWER_LIMIT` in `remote`.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// How long the result "cannot be mirrored" is cached.
const REFUSED_FOR: Duration = Duration::from_secs(5);
/// How long a failure to reach upstream is cached.
const UNREACHABLE_FOR: Duration = Duration::from_millis(500);

/// A discovery request in flight to one instance.
type Asked<'a, T> = BoxFuture<'a, Result<T, DescribeError>>;

/// The reason why discovery failed.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// An instance cannot be reached.
    #[error("connect to upstream")]
    Connect(#[from] ConnectError),
    /// The request failed, or the resource cannot be mirrored.
    #[error(transparent)]
    Describe(#[from] DescribeError),
    /// The instance timed out.
    #[error("upstream has not answered within {ANSWER_LIMIT:?}")]
    Silent,
    /// No upstream instance is known.
    #[error("no instance of upstream is known")]
    NoInstance,
}

/// Discovers the resource of a mirror.
pub async fn describe(upstream: &Upstream, id: &MirrorId) -> Result<MirrorSpec, DiscoveryError> {
    let ask = |connection: Connection| -> Asked<'_, MirrorSpec> {
        Box::pin(async move { discovery::describe(&connection, id).await })
    };
    anywhere(upstream, 0, (&id.group_resource(), ask)).await
}

/// Discovers the resource and checks that weir can read it, starting at the instance with index `first`.
pub async fn readable(
    upstream: &Upstream,
    id: &MirrorId,
    first: usize,
) -> Result<MirrorSpec, DiscoveryError> {
    let ask = |connection: Connection| -> Asked<'_, MirrorSpec> {
        Box::pin(async move {
            let spec = discovery::describe(&connection, id).await?;
            discovery::try_reading(&connection, &spec).await?;
            Ok(spec)
        })
    };
    anywhere(upstream, first, (&id.group_resource(), ask)).await
}

/// Discovers the preferred version of a resource.
pub async fn preferred(
    upstream: &Upstream,
    resource: &GroupResource,
) -> Result<GroupVersionResource, DiscoveryError> {
    let ask = |connection: Connection| -> Asked<'_, GroupVersionResource> {
        Box::pin(async move { discovery::preferred(&connection, resource).await })
    };
    anywhere(upstream, 0, (resource, ask)).await
}

/// Tries each instance until one gives a definitive response, including "not found". A 403 is not definitive:
/// an apiserver that is starting may return it, and one instance that grants access is enough.
async fn anywhere<'a, T>(
    upstream: &Upstream,
    first: usize,
    (resource, ask): (&GroupResource, impl Fn(Connection) -> Asked<'a, T>),
) -> Result<T, DiscoveryError> {
    let instances = upstream.instances();
    let mut failed = DiscoveryError::NoInstance;
    for turn in 0..instances.len() {
        let instance = &instances[(first + turn) % instances.len()];
        let asked = async { Ok(ask(instance.connect(Role::Feed).await?).await?) };
        let error = match timeout(ANSWER_LIMIT, asked).await.unwrap_or(Err(DiscoveryError::Silent)) {
            Ok(answer) => return Ok(answer),
            Err(error) if error.is_definitive() => return Err(error),
            Err(error) => error,
        };
        debug!(%resource, instance = instance.name(), error = &error as &dyn std::error::Error, "not described");
        if !failed.is_forbidden() {
            failed = error;
        }
    }
    Err(failed)
}

// === impl DiscoveryError ===

impl DiscoveryError {
    /// Whether this is a definitive response from upstream, as opposed to a failure that a retry may clear.
    pub fn is_definitive(&self) -> bool {
        matches!(self.why(), FeedStartError::Unmirrored(_)) && !self.is_forbidden()
    }

    /// Whether discovery or the read was forbidden. It may be allowed later.
    fn is_forbidden(&self) -> bool {
        self.why() == FeedStartError::Unmirrored(Unmirrored::Forbidden)
    }

    /// The reason reported to subscribers.
    pub(super) fn why(&self) -> FeedStartError {
        match self {
            Self::Describe(error) => of_description(error),
            Self::Connect(_) | Self::Silent | Self::NoInstance => FeedStartError::Unreachable,
        }
    }

    /// How long this failure is cached.
    pub(super) fn lasts(&self) -> Duration {
        match self.why() {
            FeedStartError::Unmirrored(_) => REFUSED_FOR,
            FeedStartError::Unreachable | FeedStartError::Stopping => UNREACHABLE_FOR,
        }
    }
}

fn of_description(error: &DescribeError) -> FeedStartError {
    match error {
        DescribeError::Request(error) if error.code() == Some(403) => {
            FeedStartError::Unmirrored(Unmirrored::Forbidden)
        }
        DescribeError::Request(_) => FeedStartError::Unreachable,
        DescribeError::Unknown(_) => FeedStartError::Unmirrored(Unmirrored::NotServed),
        DescribeError::NoWatch(_) => FeedStartError::Unmirrored(Unmirrored::NotWatchable),
        DescribeError::Aggregated(_) => FeedStartError::Unmirrored(Unmirrored::Aggregated),
        DescribeError::Schema { source: SchemaError::NoProtobuf, .. } => {
            FeedStartError::Unmirrored(Unmirrored::NotEncoded)
        }
        DescribeError::Fields(_) | DescribeError::Schema { .. } => {
            FeedStartError::Unmirrored(Unmirrored::Unselectable)
        }
    }
}

#[doc(hidden)]
pub use self::DiscoveryError as NotDescribed;
