//! Lists the custom resources that clients read through weir, and that weir may not mirror.

use std::collections::BTreeSet;

use http::StatusCode;
use weir_core::policy::MirrorPolicy;
use weir_core::{GroupResource, GroupVersionResource};
use weir_proxy::PassReason;

use super::Process;
use super::release::Release;
use crate::cluster::Cluster;
use crate::cluster::objects::is_name;
use crate::commands::doctor::report::{Check, causes};
use crate::report::status::{Resource, StatusReport};
use crate::report::text::Text;

/// `None` if none of the processes serves clients.
pub(super) async fn check(
    cluster: &Cluster<'_>,
    processes: &[Process],
    release: Option<&Release>,
) -> Option<Check> {
    let servers: Vec<_> =
        processes.iter().map(|process| &process.status).filter(|status| status.requests.is_some()).collect();
    // In a rollout, the youngest process has the current values.
    let mirror = &servers.iter().min_by_key(|status| status.uptime_seconds)?.mirror_flag;
    let check = Check::new("weir may mirror the custom resources that clients read");
    let mut missing = Vec::new();
    for name in unmirrored(&servers, release) {
        match cluster.get(format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}")).await {
            Ok(_) => missing.push(name),
            // It is built in, or belongs to an aggregated API server.
            Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {}
            Err(error) => return Some(check.warn("the custom resources cannot be checked", causes(&error))),
        }
    }
    if missing.is_empty() {
        return Some(check);
    }
    let detail = format!("it passes every read of {} to the apiserver", missing.join(", "));
    Some(
        check
            .warn("clients read custom resources that weir may not mirror", detail)
            .with_remedy(remedy(&missing, mirror, release)),
    )
}

/// The resources with a group that were read, that no mirror has served, and that weir's role lacks.
fn unmirrored<'a>(servers: &[&'a StatusReport], release: Option<&Release>) -> BTreeSet<&'a str> {
    let rows = || servers.iter().flat_map(|status| &status.resources);
    let is_excluded = |row: &&Resource| {
        let name = row.resource.as_str();
        let Some((_, group)) = name.split_once('.').filter(|_| is_name(name)) else { return false };
        match release {
            Some(Release { readable, .. }) => {
                !readable.contains(name) && !readable.contains(&format!("*.{group}"))
            }
            None => row
                .passed_because
                .iter()
                .any(|passed| passed.reason.as_str() == PassReason::NotMirrored.label()),
        }
    };
    let served = rows().filter(|row| row.hits > 0).map(|row| row.resource.as_str()).collect();
    &rows().filter(is_excluded).map(|row| row.resource.as_str()).collect::<BTreeSet<_>>() - &served
}

/// Helm replaces a list as a whole, so the command repeats the existing entries.
fn remedy(missing: &[&str], mirror: &[Text], release: Option<&Release>) -> String {
    let Some(release) = release else {
        let flag = if mirror.is_empty() { "" } else { "add them to --mirror, and " };
        return format!(
            "{flag}add the rules that `weir rbac --mirror {}` prints to weir's roles",
            missing.join(",")
        );
    };
    let (key, mut entries) = match mirror {
        [] => ("onDemand.extraResources", extra_resources(&release.readable)),
        _ => ("mirror", mirror.iter().map(Text::as_str).collect()),
    };
    entries.extend(missing);
    release.set(&format!("{key}={{{}}}", entries.join(",")))
}

/// The entries of the role that may come from `onDemand.extraResources`. If `onDemand.resources` has been narrowed, that is
/// all but those that only `preload` takes.
fn extra_resources(readable: &BTreeSet<String>) -> Vec<&str> {
    let mut defaults: BTreeSet<_> =
        weir_core::policy::mirrored_on_demand().map(|resource| resource.to_string()).collect();
    if !defaults.is_subset(readable) {
        defaults.clear();
    }
    let is_on_demand = |name: &&str| {
        let GroupResource { group, resource } = GroupResource::parse(name);
        let resource = GroupVersionResource::new(&group, "", &resource);
        MirrorPolicy::default().allows(&resource) && !resource.is_events()
    };
    readable
        .iter()
        .map(String::as_str)
        .filter(|name| !defaults.contains(*name))
        .filter(is_on_demand)
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn release() -> Release {
        let rules = json!([
            {"apiGroups": [""], "resources": ["pods", "secrets"]},
            {"apiGroups": ["all.test"], "resources": ["*"]},
            {"apiGroups": ["farm.test"], "resources": ["tanks"]},
        ]);
        Release::of_role(
            &json!({"metadata": {"annotations": {"meta.helm.sh/release-name": "cache"}}, "rules": rules}),
            "gate",
        )
    }

    #[test]
    fn a_resource_is_not_listed_if_the_role_has_it_or_a_mirror_has_served_it() {
        let rows = [
            ("pumps.farm.test", 0),
            ("tanks.farm.test", 0),
            ("pipes.all.test", 0),
            ("granted.farm.test", 1),
            ("other", 0),
            ("x.test/../y", 0),
        ];
        let resources =
            rows.map(|(name, hits)| Resource { resource: name.into(), hits, ..Resource::default() }).into();
        let status = StatusReport { resources, ..StatusReport::default() };
        assert_eq!(unmirrored(&[&status], Some(&release())), ["pumps.farm.test"].into());
    }

    #[test]
    fn the_command_keeps_the_existing_entries() {
        let command = |mirror: &[Text]| remedy(&["pumps.farm.test"], mirror, Some(&release()));
        let start = "helm upgrade cache deploy/chart --namespace gate --reuse-values --set";
        assert_eq!(
            command(&[]),
            format!("{start} 'onDemand.extraResources={{*.all.test,pods,tanks.farm.test,pumps.farm.test}}'")
        );
        assert_eq!(command(&["secrets".into()]), format!("{start} 'mirror={{secrets,pumps.farm.test}}'"));
    }
}
