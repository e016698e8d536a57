//! Asks the apiserver about each permission that `weir rbac` prints, with access reviews.

use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use weir_proxy::UpstreamAuthorizers;
use weir_shard_node::{TICK_NAME, TickNamespace};

use super::ProcessRole;
use super::report::{Check, Outcome, causes};
use crate::cluster::requests::{self, RequestError, ServiceAccount, Session};
use crate::permissions::{
    Need, PolicyRule, Role, Rule, Scope, apiserver_discovery_rule, local_authorization_role, name_for_account,
};

const CONCURRENT_REVIEWS: usize = 8;
/// The most targets that a description spells out.
const MAX_LISTED: usize = 4;

/// The flags that determine which permissions weir needs.
pub(super) struct Needs {
    pub(super) scope: Scope,
    pub(super) role: ProcessRole,
    pub(super) authorizers: UpstreamAuthorizers,
    pub(super) has_client_ca: bool,
    pub(super) discovers_apiservers: bool,
    pub(super) tick: Option<TickNamespace>,
}

impl Needs {
    /// One check for each rule. The first review that fails ends them.
    pub(super) async fn check(&self, session: &Session) -> Vec<Check> {
        let mut checks = Vec::new();
        if let Err(error) = self.check_rules(session, &mut checks).await {
            let check = Check::new("the apiserver reviews weir's permissions");
            checks.push(check.fail("weir's permissions cannot be checked", causes(&error)));
        }
        checks
    }

    async fn check_rules(&self, session: &Session, checks: &mut Vec<Check>) -> Result<(), RequestError> {
        let mut seen = Vec::new();
        for Role { name, rules } in self.roles() {
            let account = session.user.strip_prefix("system:serviceaccount:");
            let printed = account.map_or_else(|| name.clone(), |account| name_for_account(&name, account));
            for Rule { reason, need, policy } in rules {
                let Some(outcome) = self.outcome_without(need) else { continue };
                if seen.contains(&policy) {
                    continue;
                }
                let check = Check::new(format!("weir may {}", describe(&policy)));
                let denied = permissions(session, None, &policy, None).await?.denied;
                let remedy = format!(
                    "add this rule to the ClusterRole {printed}, or the chart's {}, bound to {:?}",
                    name.replace(':', "-"),
                    session.user
                );
                checks.push(match merge(denied) {
                    Some(rule) => {
                        let problem = format!("weir may not {}", describe(&rule));
                        check.fault(outcome, problem, reason).with_remedy(remedy).with_rule(rule)
                    }
                    None => check,
                });
                seen.push(policy);
            }
        }
        if self.discovers_apiservers {
            checks.push(check_apiserver_discovery(session).await?);
        }
        if let Some(namespace) = self.tick.as_ref().filter(|_| self.role != ProcessRole::Proxy) {
            checks.push(self.check_ticks(session, &namespace.to_string()).await?);
        }
        Ok(())
    }

    fn roles(&self) -> Vec<Role> {
        let mut roles = Vec::new();
        if self.role != ProcessRole::Proxy {
            roles.extend(self.scope.shard_roles());
        }
        if self.role != ProcessRole::Shard {
            roles.extend([self.scope.proxy_role(), local_authorization_role()]);
        }
        roles
    }

    /// The outcome for a missing rule. `None` if these flags make no use of the rule.
    fn outcome_without(&self, need: Need) -> Option<Outcome> {
        match need {
            Need::Always => Some(Outcome::Error),
            Need::Optional => Some(Outcome::Warning),
            Need::ClientCertificates => self.has_client_ca.then_some(Outcome::Error),
            Need::LocalAuthorization => {
                (self.authorizers != UpstreamAuthorizers::None).then_some(Outcome::Warning)
            }
            Need::AutoAuthorizers => {
                (self.authorizers == UpstreamAuthorizers::Auto).then_some(Outcome::Warning)
            }
        }
    }

    /// Ticks are granted by resource, so one is enough.
    async fn check_ticks(&self, session: &Session, namespace: &str) -> Result<Check, RequestError> {
        let action = format!("patch {TICK_NAME} in the namespace {namespace}");
        let check = Check::new(format!("weir may {action}"));
        let rules = self.scope.tick_rules();
        let mut allowed = Vec::new();
        for rule in &rules {
            let granted = permissions(session, None, rule, Some(namespace)).await?.allowed;
            allowed.extend(granted.into_iter().flat_map(|permission| permission.resources));
        }
        let Some(rule) = rules.into_iter().next().filter(|_| allowed.is_empty()) else {
            return Ok(check.found(allowed.join(", ")));
        };
        let remedy = format!("bind a rule like this in that namespace to {:?}", session.user);
        let check = check.warn(format!("weir may not {action}"), "no mirror can use --tick");
        Ok(check.with_remedy(remedy).with_rule(rule))
    }
}

async fn check_apiserver_discovery(session: &Session) -> Result<Check, RequestError> {
    let rule = apiserver_discovery_rule();
    let action = format!("{} in the namespace default", describe(&rule));
    let check = Check::new(format!("weir may {action}"));
    if permissions(session, None, &rule, Some("default")).await?.denied.is_empty() {
        return Ok(check);
    }
    let remedy = format!("bind this rule in that namespace to {:?}", session.user);
    let detail = "--discover-apiservers finds nothing, so weir uses the kubeconfig's server";
    Ok(check.warn(format!("weir may not {action}"), detail).with_remedy(remedy).with_rule(rule))
}

/// The part of a rule that the apiserver denies a service account.
pub(super) async fn denied_to(
    session: &Session,
    account: ServiceAccount<'_>,
    rule: &PolicyRule,
    namespace: Option<&str>,
) -> Result<Option<PolicyRule>, RequestError> {
    Ok(merge(permissions(session, Some(account), rule, namespace).await?.denied))
}

/// The single permissions of a rule, by the apiserver's decision.
#[derive(Default)]
struct Decisions {
    allowed: Vec<PolicyRule>,
    denied: Vec<PolicyRule>,
}

/// Reviews each permission of a rule for the account, or for the doctor if there is none.
async fn permissions(
    session: &Session,
    account: Option<ServiceAccount<'_>>,
    rule: &PolicyRule,
    namespace: Option<&str>,
) -> Result<Decisions, RequestError> {
    let reviews = split(rule).into_iter().map(|permission| async move {
        let is_allowed =
            requests::is_allowed(&session.connection, account, spec(&permission, namespace)).await?;
        Ok::<_, RequestError>((permission, is_allowed))
    });
    let results: Vec<_> = stream::iter(reviews).buffered(CONCURRENT_REVIEWS).try_collect().await?;
    let mut decisions = Decisions::default();
    for (permission, is_allowed) in results {
        match is_allowed {
            true => decisions.allowed.push(permission),
            false => decisions.denied.push(permission),
        }
    }
    Ok(decisions)
}

/// Splits a rule into rules with one verb and one target.
fn split(rule: &PolicyRule) -> Vec<PolicyRule> {
    let each = |words: &[String]| -> Vec<Vec<String>> {
        if words.is_empty() {
            vec![Vec::new()]
        } else {
            words.iter().map(|word| vec![word.clone()]).collect()
        }
    };
    let mut rules = Vec::new();
    for paths in each(&rule.paths) {
        for resources in each(&rule.resources) {
            for resource_names in each(&rule.resource_names) {
                rules.extend(each(&rule.verbs).into_iter().map(|verbs| PolicyRule {
                    paths: paths.clone(),
                    api_groups: rule.api_groups.clone(),
                    resources: resources.clone(),
                    resource_names: resource_names.clone(),
                    verbs,
                }));
            }
        }
    }
    rules
}

/// The smallest rule that covers parts of one rule. `None` if there are none.
fn merge(parts: Vec<PolicyRule>) -> Option<PolicyRule> {
    let add = |words: &mut Vec<String>, more: Vec<String>| {
        words.extend(more);
        words.sort();
        words.dedup();
    };
    parts.into_iter().reduce(|mut all, part| {
        add(&mut all.paths, part.paths);
        add(&mut all.resources, part.resources);
        add(&mut all.resource_names, part.resource_names);
        add(&mut all.verbs, part.verbs);
        all
    })
}

/// The spec of the access review for a single permission.
fn spec(permission: &PolicyRule, namespace: Option<&str>) -> Value {
    let PolicyRule { paths, api_groups, resources, resource_names, verbs } = permission;
    let verb = verbs.concat();
    if !paths.is_empty() {
        return json!({"nonResourceAttributes": {"verb": verb, "path": paths.concat()}});
    }
    json!({"resourceAttributes": {
        "verb": verb,
        "group": api_groups.concat(),
        "resource": resources.concat(),
        "name": resource_names.concat(),
        "namespace": namespace.unwrap_or_default(),
    }})
}

/// A rule in words: `list and watch pods, services`.
pub(super) fn describe(rule: &PolicyRule) -> String {
    let list = |words: &[String]| match words.split_at_checked(MAX_LISTED) {
        Some((first, others)) if !others.is_empty() => {
            format!("{} and {} more", first.join(", "), others.len())
        }
        _ => words.join(", "),
    };
    let mut text = format!("{} {}{}", rule.verbs.join(" and "), list(&rule.paths), list(&rule.resources));
    if !rule.resource_names.is_empty() {
        text += &format!(" named {}", list(&rule.resource_names));
    }
    match rule.api_groups.concat().as_str() {
        "" => text,
        group => format!("{text} in {group}"),
    }
}

#[cfg(test)]
mod tests {
    use weir_core::GroupResource;

    use super::*;

    #[test]
    fn the_rule_to_add_covers_only_the_denied_permissions() {
        let named =
            ["deployments.apps", "daemonsets.apps", "replicasets.apps"].map(GroupResource::parse).into();
        let rule = Scope { named, has_built_in: false }.shard_roles().remove(1).rules.remove(0).policy;
        assert_eq!(describe(&rule), "list and watch daemonsets, deployments, replicasets in apps");
        let mut parts = split(&rule);
        assert_eq!((parts.len(), merge(parts.clone())), (6, Some(rule)));
        parts.retain(|part| part.verbs == ["watch"] && part.resources != ["deployments"]);
        assert_eq!(describe(&merge(parts).unwrap()), "watch daemonsets, replicasets in apps");
        assert_eq!(merge(Vec::new()), None);
    }
}
