//! Finds the names in the running processes' `--preload` that the apiserver does not know.

use weir_upstream::Upstream;

use super::Process;
use crate::commands::doctor::report::Check;
use crate::commands::doctor::resources::{check_unknown, split_preload};
use crate::names::Resolver;

/// One check for each such name. A process does not show a typo otherwise, since it waits for the definition.
pub(super) async fn check(upstream: &Upstream, processes: &[Process]) -> Vec<Check> {
    // In a rollout, the youngest process has the current values.
    let youngest = processes.iter().map(|process| &process.status).min_by_key(|status| status.uptime_seconds);
    let mut resolver = Resolver::new(upstream);
    let mut checks = Vec::new();
    for value in youngest.into_iter().flat_map(|status| &status.preload_flag) {
        let (name, preloaded_as) = split_preload(value.as_str());
        if let Err(unknown) = resolver.resolve(name).await {
            checks.push(check_unknown(name, preloaded_as, &unknown));
        }
    }
    checks
}
