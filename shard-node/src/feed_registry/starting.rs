//! Resource discovery before a feed starts. Upstream instances are tried in turn, because an instance that is
//! down says nothing about the resource.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;
use tracing::debug;
use weir_core::mirror::MirrorSpec;
use weir_core::object::SchemaError;
use weir_core::{GroupResource, GroupVersionResource, MirrorId};
use weir_proto::session::UnmirroredReason;
use weir_upstream::{ConnectError, Connection, Role, Upstream};

use super::FeedStartError;
use crate::feed::discovery::{self, DescribeError};

/// The timeout for one instance, which covers a handshake and several requests in sequence.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(15);
/// After this long the next instance is tried as well. The earlier attempt continues, because all may be slow.
const NEXT_INSTANCE_DELAY: Duration = Duration::from_secs(2);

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
pub(crate) async fn readable(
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
pub async fn preferred_version(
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
    let discover = &discover;
    let attempt = |offset: usize| {
        let instance = &instances[(first + offset) % instances.len()];
        async move {
            let attempt = async { Ok(Box::pin(discover(instance.connect(Role::Feed).await?)).await?) };
            let result = timeout(DISCOVERY_TIMEOUT, attempt).await.unwrap_or(Err(DiscoveryError::Silent));
            result.inspect_err(|error| {
                let error: &dyn std::error::Error = error;
                debug!(%resource, instance = instance.name(), error, "discovery failed");
            })
        }
    };
    first_definitive((0..instances.len()).map(attempt).collect()).await
}

/// Starts each attempt when an earlier one has failed, or after [`NEXT_INSTANCE_DELAY`].
async fn first_definitive<T>(
    attempts: Vec<impl Future<Output = Result<T, DiscoveryError>>>,
) -> Result<T, DiscoveryError> {
    let mut waiting = attempts.into_iter();
    let mut running = FuturesUnordered::new();
    let mut last_error = DiscoveryError::NoInstance;
    loop {
        running.extend(waiting.next());
        let Ok(ended) = timeout(NEXT_INSTANCE_DELAY, running.next()).await else { continue };
        match ended {
            None => return Err(last_error),
            Some(Ok(value)) => return Ok(value),
            Some(Err(error)) if error.is_definitive() => return Err(error),
            Some(Err(_)) if last_error.is_forbidden() => {}
            Some(Err(error)) => last_error = error,
        }
    }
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

    /// Whether upstream has said that it does not serve the resource.
    pub fn is_absent(&self) -> bool {
        matches!(self, Self::Describe(DescribeError::Unknown(_)))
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
            DescribeError::Schema { .. } => UnmirroredReason::Unselectable,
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

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::feed::request::RequestError;

    /// Each instance takes so many seconds to succeed or fail. Returns the one that won, and the seconds in all.
    async fn race(instances: &[(u64, bool)]) -> (Option<usize>, u64) {
        let attempts = instances.iter().enumerate().map(|(index, &(seconds, succeeds))| async move {
            sleep(Duration::from_secs(seconds)).await;
            succeeds.then_some(index).ok_or(DiscoveryError::Silent)
        });
        let started = Instant::now();
        (first_definitive(attempts.collect()).await.ok(), started.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_instance_is_awaited_while_the_next_is_tried() {
        assert_eq!(race(&[(1, true), (0, true)]).await, (Some(0), 1), "the first is quick");
        assert_eq!(race(&[(0, false), (1, true)]).await, (Some(1), 1), "the first is down");
        assert_eq!(race(&[(15, false), (1, true)]).await, (Some(1), 3), "the first hangs");
        assert_eq!(race(&[(9, true), (9, true)]).await, (Some(0), 9), "both are slow");
        assert_eq!(race(&[(9, true), (0, false)]).await, (Some(0), 9), "one is slow and one is down");
        assert_eq!(race(&[(0, false), (0, false)]).await, (None, 0), "both are down");
    }

    async fn result_of(results: [Result<(), DiscoveryError>; 2]) -> Result<(), FeedStartError> {
        let attempts = results.into_iter().map(std::future::ready).collect();
        first_definitive(attempts).await.map_err(|error| error.start_error())
    }

    #[tokio::test]
    async fn not_found_is_final_and_forbidden_only_if_no_instance_grants_access() {
        let forbidden = || {
            DiscoveryError::Describe(DescribeError::Request(RequestError::Refused {
                path: "/api/v1/pods".to_owned(),
                code: 403,
                reason: "Forbidden".to_owned(),
                message: String::new(),
                retry_after: Duration::ZERO,
            }))
        };
        let unknown = DiscoveryError::Describe(DescribeError::Unknown(GroupResource::parse("pods")));
        assert_eq!(result_of([Err(forbidden()), Ok(())]).await, Ok(()));
        assert_eq!(
            result_of([Err(forbidden()), Err(DiscoveryError::Silent)]).await,
            Err(FeedStartError::Unmirrored(UnmirroredReason::Forbidden))
        );
        assert_eq!(
            result_of([Err(unknown), Ok(())]).await,
            Err(FeedStartError::Unmirrored(UnmirroredReason::NotServed))
        );
    }
}
