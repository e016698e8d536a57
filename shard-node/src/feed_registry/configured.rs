//! Discovers the resources of `--mirror` at startup. weir waits for an apiserver that is down, but not for a
//! permission that it lacks: that resource is passed through.

use std::error::Error;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::warn;
use weir_core::policy::NamedResource;
use weir_core::{GroupResource, GroupVersionResource};
use weir_daemon::Retried;
use weir_upstream::Upstream;

use super::starting::{self, DiscoveryError};

/// The delay before a failed discovery is repeated.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a 403 counts as transient. A starting apiserver's 403 is another error once `/readyz` has shown the start, which can
/// take 3 s.
const FORBIDDEN_GRACE: Duration = Duration::from_secs(5);

/// The retry policy of one startup. Resources that share it wait for a missing permission only once.
#[derive(Debug, Default)]
pub struct StartupRetries {
    forbidden_since: Option<Instant>,
    failures: u64,
}

impl StartupRetries {
    /// Repeats `attempt` until it succeeds, upstream responds definitively, or 403 has lasted for 5 s.
    pub async fn run<T, F: Future<Output = Result<T, DiscoveryError>>>(
        &mut self,
        resource: &GroupResource,
        attempt: impl Fn() -> F,
    ) -> Result<T, DiscoveryError> {
        loop {
            match attempt().await {
                Ok(value) => {
                    Retried::MirrorStart.succeeded(resource);
                    return Ok(value);
                }
                Err(error) if error.is_definitive() => return Err(error),
                Err(error) if error.is_forbidden() => {
                    if self.forbidden_since.get_or_insert_with(Instant::now).elapsed() >= FORBIDDEN_GRACE {
                        return Err(error);
                    }
                }
                Err(error) => {
                    self.forbidden_since = None;
                    self.warn_of_retry(resource, &error);
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Logs at doubling intervals, so that the repetitions do not bury the message with the remedy.
    pub(crate) fn warn_of_retry(&mut self, resource: &GroupResource, error: &DiscoveryError) {
        Retried::MirrorStart.failed(resource, error);
        self.failures += 1;
        if self.failures.is_power_of_two() {
            warn!(%resource, error = error as &dyn Error, "cannot discover the resource, retrying");
        }
    }
}

/// The version to load: the one that was named, or else upstream's preferred one.
pub async fn version_to_load(
    upstream: &Upstream,
    named: &NamedResource,
) -> Result<GroupVersionResource, DiscoveryError> {
    let GroupResource { group, resource } = &named.resource;
    match &named.version {
        Some(version) => Ok(GroupVersionResource::new(group, version, resource)),
        None if group.is_empty() => Ok(GroupVersionResource::new("", "v1", resource)),
        None => starting::preferred_version(upstream, &named.resource).await,
    }
}

/// Logs that weir lacks a permission for a resource, with the remedy.
pub fn warn_of_forbidden(resource: &GroupResource, error: &(dyn Error + 'static)) {
    let remedy = format!("grant the roles that `weir rbac --mirror {resource}` prints, or run `weir doctor`");
    warn!(%resource, error, remedy, "not mirrored: weir may not read the resource, so its reads are passed through");
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::feed::discovery::DescribeError;
    use crate::feed::request::RequestError;

    fn refused(code: u16) -> DiscoveryError {
        let error = RequestError::Refused {
            path: "/apis/apps".to_owned(),
            code,
            reason: String::new(),
            message: String::new(),
            retry_after: Duration::ZERO,
        };
        DescribeError::Request(error).into()
    }

    /// Responds with these codes and then succeeds. Returns whether it got that far, and the attempts.
    async fn run(retries: &mut StartupRetries, codes: &[u16]) -> (bool, usize) {
        let attempts = Cell::new(0);
        let attempt = || {
            let code = codes.get(attempts.replace(attempts.get() + 1));
            std::future::ready(code.map_or(Ok(()), |code| Err(refused(*code))))
        };
        let result = retries.run(&GroupResource::parse("deployments.apps"), attempt).await;
        (result.is_ok(), attempts.get())
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_and_a_brief_403_after_it_are_waited_out() {
        let codes = [[403; 3].as_slice(), &[503; 60], &[403; 3]].concat();
        assert_eq!(run(&mut StartupRetries::default(), &codes).await, (true, 67));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lasting_403_is_waited_for_only_once() {
        let mut retries = StartupRetries::default();
        assert_eq!(run(&mut retries, &[403; 60]).await, (false, 6));
        assert_eq!(run(&mut retries, &[403; 60]).await, (false, 1));
    }
}
