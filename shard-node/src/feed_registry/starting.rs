//! Resource discovery before a feed starts. Upstream instances are tried in turn, because an instance that is
//! down says nothing about the resource.

use std::time::Duration;

use tokio::time::timeout;
use tracing::debug;
use weir_core::mirror::MirrorSpec;
use weir_core::object::SchemaError;
use weir_core::{GroupResource, GroupVersionResource, MirrorId};
use weir_proto::session::UnmirroredReason;
use weir_upstream::{ConnectError, Connection, Role, Upstream};

use super::FeedStartError;
use crate::feed::discovery::{self, DescribeError};

/// The timeout for one instance. Remote subscribers wait meanwhile, so `follower`'s timeout must be longer.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the result "cannot be mirrored" is cached.
const UNMIRRORED_TTL: Duration = Duration::from_secs(5);
/// How long a failure to reach upstream is cached.
const UNREACHABLE_TTL: Duration = Duration::from_millis(500);

/// The reason why discovery failed.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// An instance cannot be reached.
    #[error("cannot connect to upstream")]
    Connect(#[from] ConnectError),
    /// The request failed, or the resource cannot be mirrored.
    #[error(transparent)]
    Describe(#[from] DescribeError),
    /// The instance timed out.
    #[error("upstream did not respond within {DISCOVERY_TIMEOUT:?}")]
    Silent,
    /// No upstream instance is known.
    #[error("no upstream instance is known")]
    NoInstance,
}

/// Discovers the resource of a mirror.
pub async fn describe(upstream: &Upstream, id: &MirrorId) -> Result<MirrorSpec, DiscoveryError> {
    let discover = |connection| async move { discovery::describe(&connection, id).await };
    try_instances(upstream, 0, &id.group_resource(), discover).await
}

/// Discovers the resource and checks that weir can read it, starting at the instance with index `first`.
pub async fn readable(
    upstream: &Upstream,
    id: &MirrorId,
    first: usize,
) -> Result<MirrorSpec, DiscoveryError> {
    let discover = |connection| async move {
        let spec = discovery::describe(&connection, id).await?;
        discovery::try_reading(&connection, &spec).await?;
        Ok(spec)
    };
    try_instances(upstream, first, &id.group_resource(), discover).await
}

/// Discovers the preferred version of a resource.
pub async fn preferred(
    upstream: &Upstream,
    resource: &GroupResource,
) -> Result<GroupVersionResource, DiscoveryError> {
    let discover = |connection| async move { discovery::preferred(&connection, resource).await };
    try_instances(upstream, 0, resource, discover).await
}

/// Tries each instance until one gives a definitive response, including "not found". A 403 is not definitive:
/// an apiserver that is starting may return it, and one instance that grants access is enough.
async fn try_instances<T, F: Future<Output = Result<T, DescribeError>>>(
    upstream: &Upstream,
    first: usize,
    resource: &GroupResource,
    discover: impl Fn(Connection) -> F,
) -> Result<T, DiscoveryError> {
    let instances = upstream.instances();
    let mut last_error = DiscoveryError::NoInstance;
    for offset in 0..instances.len() {
        let instance = &instances[(first + offset) % instances.len()];
        let attempt = async { Ok(Box::pin(discover(instance.connect(Role::Feed).await?)).await?) };
        let error = match timeout(DISCOVERY_TIMEOUT, attempt).await.unwrap_or(Err(DiscoveryError::Silent)) {
            Ok(value) => return Ok(value),
            Err(error) if error.is_definitive() => return Err(error),
            Err(error) => error,
        };
        debug!(%resource, instance = instance.name(), error = &error as &dyn std::error::Error, "discovery failed");
        if !last_error.is_forbidden() {
            last_error = error;
        }
    }
    Err(last_error)
}

impl DiscoveryError {
    /// Whether this is a definitive response from upstream, as opposed to a failure that a retry may clear.
    pub fn is_definitive(&self) -> bool {
        matches!(self.start_error(), FeedStartError::Unmirrored(_)) && !self.is_forbidden()
    }

    /// Whether discovery or the read was forbidden. It may be allowed later.
    pub fn is_forbidden(&self) -> bool {
        self.start_error() == FeedStartError::Unmirrored(UnmirroredReason::Forbidden)
    }

    /// The reason reported to subscribers.
    pub(super) fn start_error(&self) -> FeedStartError {
        let Self::Describe(error) = self else { return FeedStartError::Unreachable };
        FeedStartError::Unmirrored(match error {
            DescribeError::Request(error) if error.code() == Some(403) => UnmirroredReason::Forbidden,
            DescribeError::Request(_) => return FeedStartError::Unreachable,
            DescribeError::Unknown(_) => UnmirroredReason::NotServed,
            DescribeError::NoWatch(_) => UnmirroredReason::NotWatchable,
            DescribeError::Aggregated(_) => UnmirroredReason::Aggregated,
            DescribeError::Schema { source: SchemaError::NoProtobuf, .. } => UnmirroredReason::NotEncoded,
            DescribeError::Fields(_) | DescribeError::Schema { .. } => UnmirroredReason::Unselectable,
        })
    }

    /// How long this failure is cached.
    pub(super) fn ttl(&self) -> Duration {
        match self.start_error() {
            FeedStartError::Unmirrored(_) => UNMIRRORED_TTL,
            FeedStartError::Unreachable | FeedStartError::Stopping => UNREACHABLE_TTL,
        }
    }
}

pub use crate::compat::feed_registry_starting::*;
