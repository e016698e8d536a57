//! Shows a process's mirrors on its admin port: as gauges, and as readiness checks while they load.

use std::time::Duration;

use tokio::time::timeout;
use weir_core::GroupResource;
use weir_core::policy::MirrorPolicy;
use weir_daemon::readiness::Condition;
use weir_shard_node::{MirrorGauges, MirrorPhase, MirrorStatus};

use super::Process;

/// How long a loaded mirror's check may lag while other mirrors load.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Process {
    /// Registers the gauges of the mirrors that `status` lists, and runs `load`, which loads the resources that
    /// `policy` names. Each of those has a readiness check. One that `load` has given up on loses its check, since
    /// its reads are passed through.
    pub(crate) async fn load_mirrors<T>(
        &self,
        policy: &MirrorPolicy,
        status: impl Fn() -> Vec<MirrorStatus> + Clone + Send + Sync + 'static,
        load: impl Future<Output = T>,
    ) -> T {
        let gauges = Box::new(MirrorGauges::new(status.clone()));
        self.metrics.with_registry(|registry| registry.register_collector(gauges));
        let check = |resource: &GroupResource| {
            (resource.clone(), self.readiness.condition(format!("mirror {resource} loaded")))
        };
        let mut checks: Vec<_> = policy.loaded_at_startup().iter().map(check).collect();
        let mut load = Box::pin(load);
        loop {
            let result = timeout(CHECK_INTERVAL, load.as_mut()).await;
            complete_loaded(&mut checks, &status());
            if let Ok(result) = result {
                return result;
            }
        }
    }
}

fn complete_loaded(checks: &mut Vec<(GroupResource, Condition)>, mirrors: &[MirrorStatus]) {
    let serving =
        mirrors.iter().filter(|mirror| matches!(mirror.phase, MirrorPhase::Ready | MirrorPhase::Outdated));
    let loaded: Vec<_> = serving.map(|mirror| mirror.id.group_resource()).collect();
    for (_, condition) in checks.extract_if(.., |(resource, _)| loaded.contains(resource)) {
        condition.complete();
    }
}
