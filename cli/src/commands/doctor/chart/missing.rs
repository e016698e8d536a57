//! Finds the workloads that have been deleted from a release.

use serde_json::Value;
use weir_routing::items;

use super::{Workload, reapply};
use crate::cluster::objects::{self, component, labels, some_of, text};
use crate::commands::doctor::report::Check;

/// The Service that shows a release to be installed. An uninstall may keep `weir` and `weir-preferred` on purpose.
pub(super) const SERVICE: &str = "weir-siblings";

/// `None` if nothing is missing. `workloads` are those in the namespace of `service`.
pub(super) fn check(service: &Value, workloads: &[Workload]) -> Option<Check> {
    let server = workloads.iter().find(|workload| component(&workload.object) == component(service));
    let detail = match server {
        Some(server) => missing_shards(server, workloads)?,
        None => format!("its Services exist, but no Deployment runs `weir {}`", component(service)),
    };
    let namespace = objects::namespace(service);
    let check = Check::new(format!("the release in {namespace} has its workloads"));
    Some(
        check
            .fail(format!("the release in {namespace} lacks a workload"), detail)
            .with_remedy(reapply(service)),
    )
}

/// Names the shards that a Deployment of proxies reads, and that have no StatefulSet.
fn missing_shards(server: &Workload, workloads: &[Workload]) -> Option<String> {
    if component(&server.object) != "proxy" {
        return None;
    }
    let containers = items(&server.object["spec"]["template"]["spec"]["containers"]);
    let mut arguments = containers.iter().flat_map(|container| items(&container["args"]));
    let count: u16 = arguments.find_map(|argument| text(argument).strip_prefix("--shards="))?.parse().ok()?;
    let exists =
        |shard: &str| workloads.iter().any(|workload| labels(&workload.object)["weir.dev/shard"] == shard);
    let missing: Vec<String> =
        (0..count).map(|shard| shard.to_string()).filter(|shard| !exists(shard.as_str())).collect();
    (!missing.is_empty()).then(|| format!("these shards have no StatefulSet: {}", some_of(&missing)))
}
