//! Finds the names in the running processes' `--preload` that have no mirror.

use weir_core::mirror::Representation;
use weir_shard_node::MirrorPhase;
use weir_upstream::Upstream;

use super::Process;
use crate::commands::doctor::report::Check;
use crate::commands::doctor::resources::{check_unknown, split_preload};
use crate::names::{Match, Resolver};
use crate::report::status::StatusReport;

const DEFINED: &str = "the apiserver serves it now";
const REMEDY: &str = "a new definition is found within a minute, if the name is written as plural.group. Otherwise see weir's log, \
                      and restart weir";

/// One check for each such name. A process does not show a typo otherwise, since it waits for the definition.
pub(super) async fn check(upstream: &Upstream, processes: &[Process]) -> Vec<Check> {
    // In a rollout, the youngest process has the current values.
    let ready = processes.iter().map(|process| &process.status).filter(|status| status.ready);
    let Some(status) = ready.min_by_key(|status| status.uptime_seconds) else { return Vec::new() };
    let mut resolver = Resolver::new(upstream);
    let mut checks = Vec::new();
    for value in &status.preload_flag {
        let (name, preloaded_as) = split_preload(value.as_str());
        match resolver.resolve(name).await {
            Ok(matches) if matches.iter().all(|found| has_mirror(status, found, preloaded_as)) => {}
            Ok(_) => {
                let check = Check::new(format!("{name} can be mirrored"));
                checks.push(
                    check
                        .warn(format!("{name} is preloaded, but has no mirror"), DEFINED)
                        .with_remedy(REMEDY),
                );
            }
            Err(unknown) => checks.push(check_unknown(name, preloaded_as, &unknown)),
        }
    }
    checks
}

fn has_mirror(status: &StatusReport, found: &Match, preloaded_as: Option<Representation>) -> bool {
    let encoding = if preloaded_as == Some(Representation::PROTOBUF) { "protobuf" } else { "json" };
    status.mirrors.iter().any(|mirror| {
        mirror.resource.as_str() == found.named.resource.to_string()
            && mirror.encoding.as_str() == encoding
            && mirror.state.as_str() != MirrorPhase::Refused.label()
    })
}
