//! Warns at start when an apiserver is older than the oldest supported Kubernetes release.

use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use weir_daemon::Lifecycle;
use weir_shard_node::get_json;
use weir_upstream::{Instance, Role, Upstream};

/// Major and minor version. Older apiservers cannot serve consistent reads from their watch cache.
pub(crate) const OLDEST_SUPPORTED: [u32; 2] = [1, 31];
/// The newest release that the tests run against.
pub(crate) const NEWEST_TESTED: [u32; 2] = [1, 38];
/// An apiserver that starts together with weir gets five minutes to respond.
const MAX_ATTEMPTS: u32 = 30;
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    git_version: String,
}

/// Checks every instance in the background.
pub(crate) fn spawn(upstream: &Upstream, lifecycle: &Lifecycle) {
    for instance in upstream.instances().iter() {
        let instance = Arc::clone(instance);
        lifecycle.spawn_until_shutdown("version check", async move { check(&instance).await });
    }
}

async fn check(instance: &Arc<Instance>) {
    for _ in 0..MAX_ATTEMPTS {
        if let Some(version) = read_version(instance).await {
            if is_unsupported(&version) {
                let [major, minor] = OLDEST_SUPPORTED;
                tracing::warn!(
                    instance = instance.name(),
                    version,
                    oldest_supported = format!("{major}.{minor}"),
                    "unsupported Kubernetes release; consistent reads of quiet resources may time out"
                );
            }
            return;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Failures are not logged here: the feeds and the passthrough report an unreachable instance.
async fn read_version(instance: &Arc<Instance>) -> Option<String> {
    let connection = instance.connect(Role::Feed).await.ok()?;
    let version: Version = get_json(&connection, "/version").await.ok()?;
    Some(version.git_version)
}

/// A version that cannot be parsed counts as supported.
pub(crate) fn is_unsupported(git_version: &str) -> bool {
    major_and_minor(git_version).is_some_and(|version| version < OLDEST_SUPPORTED)
}

pub(crate) fn is_untested(git_version: &str) -> bool {
    major_and_minor(git_version).is_some_and(|version| version > NEWEST_TESTED)
}

fn major_and_minor(git_version: &str) -> Option<[u32; 2]> {
    let mut numbers = git_version.trim_start_matches('v').split(['.', '-', '+']);
    Some([numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_distributions_are_compared_by_number() {
        for old in ["v1.30.14", "v1.29.4-eks-036c24b", "v1.25.0+k3s1", "v1.9.3"] {
            assert!(is_unsupported(old), "{old}");
        }
        for other in ["v1.31.0-gke.1", "v1.38.0-rc.0", "v1.100.0", "v2.0.0", "", "devel"] {
            assert!(!is_unsupported(other), "{other}");
            assert_eq!(is_untested(other), ["v1.100.0", "v2.0.0"].contains(&other), "{other}");
        }
    }
}
