//! Checks the names in `--mirror`, `--preload` and `--audit`, and whether each resource can be mirrored.

use std::collections::BTreeSet;

use weir_core::GroupResource;
use weir_core::mirror::Representation;
use weir_core::policy::{NamedResource, Preload};
use weir_shard_node::{DiscoveryError, describe, version_to_load};
use weir_upstream::Upstream;

use super::report::{Check, Outcome, Report, causes};
use crate::args::audit::AuditArguments;
use crate::args::listen::ListenArguments;
use crate::names::{self, Resolver, UnknownName};
use crate::permissions::Scope;

const REMOVE: &str = "remove the name from --mirror or --preload, and weir passes its reads through";
const UNDEFINED: &str = "correct the name in --preload, or in the chart's `preload`. If it is right, weir mirrors the resource once it is defined";

/// Returns the resources for which weir needs permissions.
pub(super) async fn check(
    upstream: &Upstream,
    listen: &ListenArguments,
    serves_clients: bool,
    report: &mut Report,
) -> Scope {
    let mut resolver = Resolver::new(upstream);
    let mut checks = Vec::new();
    let mut mirrored = BTreeSet::new();
    let named = names::non_empty(&listen.common.mirror).map(|name| (name, None));
    for (name, preloaded_as) in named.chain(names::non_empty(&listen.common.preload).map(split_preload)) {
        match resolver.resolve(name).await {
            Ok(matches) => {
                for found in matches {
                    checks.push(Box::pin(check_mirror(upstream, &found.named)).await);
                    mirrored.insert(found.named.resource);
                }
            }
            Err(unknown) => {
                checks.push(check_unknown(name, preloaded_as, &unknown));
                // Of the two resources that such a preload may mean, the one with a version is far more likely.
                let versioned = preloaded_as.and(unknown.assumed.as_ref()).and_then(names::with_version);
                mirrored.extend(versioned.map(|named| named.resource).or(unknown.assumed));
            }
        }
    }
    if serves_clients {
        checks.extend(check_audit(&mut resolver, &listen.audit, &mirrored).await);
    }
    report.add("resources", checks);
    Scope { named: mirrored, has_built_in: names::non_empty(&listen.common.mirror).next().is_none() }
}

/// The name in a value of `--preload`, and its encoding if that is valid.
pub(super) fn split_preload(value: &str) -> (&str, Option<Representation>) {
    let name = value.split(':').next().unwrap_or(value);
    (name, names::parse_preload(value).ok().map(|(_, representation)| representation))
}

/// Fails, unless weir starts without the resource.
pub(super) fn check_unknown(
    name: &str,
    preloaded_as: Option<Representation>,
    unknown: &UnknownName,
) -> Check {
    let check = Check::new(format!("{name} can be mirrored"));
    let preload =
        |(resource, representation): (GroupResource, _)| Preload { named: resource.into(), representation };
    if unknown
        .assumed
        .clone()
        .zip(preloaded_as)
        .map(preload)
        .is_some_and(|preload| preload.may_be_undefined())
    {
        return check
            .warn(format!("{name} is preloaded, but has no definition"), unknown)
            .with_remedy(UNDEFINED);
    }
    check.fail(format!("{name} cannot be mirrored"), unknown)
}

/// Discovers the resource as the start of its mirror does.
async fn check_mirror(upstream: &Upstream, named: &NamedResource) -> Check {
    let check = Check::new(format!("{} can be mirrored", named.resource));
    let problem = format!("{} cannot be mirrored", named.resource);
    let discovery = async {
        let resource = version_to_load(upstream, named).await?;
        let version = resource.version.clone();
        describe(upstream, &resource.mirrored_as(Representation::JSON)).await?;
        Ok::<_, DiscoveryError>(version)
    };
    let error = match discovery.await {
        Ok(version) => return check.found(format!("version {version}")),
        Err(error) => error,
    };
    let remedy = if error.is_definitive() {
        REMOVE
    } else if error.is_forbidden() {
        "add the rules that are listed under permissions"
    } else {
        "check the apiserver's /readyz, and try again"
    };
    check.fail(problem, causes(&error)).with_remedy(remedy)
}

/// One check for each unknown name, and one for the mirrored resources that are to be audited.
async fn check_audit(
    resolver: &mut Resolver<'_>,
    arguments: &AuditArguments,
    mirrored: &BTreeSet<GroupResource>,
) -> Vec<Check> {
    let mut checks = Vec::new();
    let mut audited = BTreeSet::new();
    let named = arguments.named();
    for name in names::non_empty(&named) {
        if name == "*" {
            audited.extend(mirrored.iter().cloned());
            continue;
        }
        match resolver.resolve(name).await {
            Ok(matches) => audited.extend(matches.into_iter().map(|found| found.named.resource)),
            Err(unknown) => {
                let outcome = if unknown.assumed.is_some() { Outcome::Warning } else { Outcome::Error };
                let check = Check::new(format!("{name} in --audit is a resource"));
                checks.push(check.fault(outcome, format!("{name} in --audit is no known resource"), unknown));
            }
        }
    }
    let secrets = GroupResource::parse("secrets");
    if !arguments.is_on() && mirrored.contains(&secrets) {
        let check = Check::new("reads of secrets are audited");
        let check = check.warn("reads of secrets are not audited", "reads from a mirror are in no audit log");
        checks.push(check.with_remedy("remove --no-default-audit"));
    }
    audited.extend((!arguments.no_default_audit).then_some(secrets));
    let both: Vec<_> = audited.intersection(mirrored).map(ToString::to_string).collect();
    if !both.is_empty() {
        checks.push(Check::new(format!("reads of {} are audited", both.join(", "))));
    }
    checks
}
