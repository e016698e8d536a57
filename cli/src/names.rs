//! Resolves the resource names in `--mirror`, `--preload` and `--audit` as kubectl does.
//!
//! The cheapest conclusive source is asked first: the table of built-in resources, then the discovery of the one
//! group that a name spells out, which the roles of `weir rbac` allow, and then all of discovery.

mod catalog;
mod discovery;
mod prefix;
mod preload;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;

use tracing::warn;
use weir_core::policy::NamedResource;
use weir_core::{GroupResource, built_in};
use weir_proxy::{NamedResources, StartError};
use weir_shard_node::{DescribeError, DiscoveryError, StartupRetries, preferred_version};
use weir_upstream::Upstream;

use self::catalog::Catalog;
pub(crate) use self::catalog::Match;
pub(crate) use self::prefix::PrefixNames;
pub(crate) use self::preload::{Preloaded, parse as parse_preload, with_version};
use crate::error::CliError;

/// Resolves names against one cluster, whose discovery it reads at most once.
pub(crate) struct Resolver<'a> {
    upstream: Option<&'a Upstream>,
    built_in: Catalog,
    discovered: Option<Catalog>,
    /// Why `discovered` is missing, once that is known.
    failure: Option<String>,
    retries: StartupRetries,
}

/// A lookup's behavior while the apiserver is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    Wait,
    GiveUp,
}

/// A name that stands for no known resource. It displays as the cause and the remedy.
#[derive(Debug)]
pub(crate) struct UnknownName {
    name: String,
    suggestion: Option<GroupResource>,
    /// Why discovery was not read, if it was not.
    failure: Option<String>,
    /// The group versions whose discovery failed.
    missing: Vec<String>,
    /// The name as `plural.group`, if that may be a resource which is not defined yet.
    pub(crate) assumed: Option<GroupResource>,
}

/// The resources of `--mirror` or `--preload`.
#[derive(Debug)]
pub(crate) struct Mirrored {
    flag: &'static str,
    pub(crate) named: Vec<NamedResource>,
    /// The names that were taken as they were written.
    unconfirmed: Vec<UnknownName>,
}

impl<'a> Resolver<'a> {
    pub(crate) fn new(upstream: &'a Upstream) -> Self {
        Self { upstream: Some(upstream), failure: None, ..Self::without_cluster("") }
    }

    /// A resolver of built-in names. `reason` says why there is no cluster.
    pub(crate) fn without_cluster(reason: &str) -> Self {
        Self {
            upstream: None,
            built_in: Catalog::built_in(),
            discovered: None,
            failure: Some(reason.to_owned()),
            retries: StartupRetries::default(),
        }
    }

    /// Resolves one name, without waiting for an apiserver that is down.
    pub(crate) async fn resolve(&mut self, name: &str) -> Result<Vec<Match>, UnknownName> {
        Box::pin(self.look_up(name, Outage::GiveUp)).await
    }

    /// Resolves `--mirror`. It waits for the apiserver if a name needs it, as the mirrors would.
    pub(crate) async fn mirrored(&mut self, names: &[String]) -> Result<Mirrored, CliError> {
        self.mirrored_by("--mirror", names).await
    }

    async fn mirrored_by(&mut self, flag: &'static str, names: &[String]) -> Result<Mirrored, CliError> {
        let mut named = BTreeSet::new();
        let mut unconfirmed = Vec::new();
        for name in non_empty(names) {
            let matches = match Box::pin(self.look_up(name, Outage::Wait)).await {
                Ok(matches) => matches,
                Err(unknown) => {
                    named.insert(NamedResource::from(unknown.assumed_or_error(flag)?));
                    unconfirmed.push(unknown);
                    continue;
                }
            };
            for found in matches {
                if !found.can_watch {
                    return Err(cannot_mirror(flag, &DescribeError::NoWatch(found.named.resource)));
                }
                named.insert(found.named);
            }
        }
        Ok(Mirrored { flag, named: named.into_iter().collect(), unconfirmed })
    }

    /// Resolves `--audit`. A name of the form `plural.group` does not wait for the apiserver.
    pub(crate) async fn audited(&mut self, names: &[String]) -> Result<NamedResources, CliError> {
        if non_empty(names).any(|name| name == "*") {
            return Ok(NamedResources::All);
        }
        let mut resources = BTreeSet::new();
        for name in non_empty(names) {
            let outage = if literal(&name.to_lowercase()).is_some() { Outage::GiveUp } else { Outage::Wait };
            match Box::pin(self.look_up(name, outage)).await {
                Ok(matches) => resources.extend(matches.into_iter().map(|found| found.named.resource)),
                Err(unknown) => {
                    resources.insert(unknown.assumed_or_error("--audit")?);
                    warn!(cause = %unknown, "a name in --audit is taken as plural.group");
                }
            }
        }
        Ok(if resources.is_empty() { NamedResources::None } else { NamedResources::Only(resources) })
    }

    async fn look_up(&mut self, name: &str, outage: Outage) -> Result<Vec<Match>, UnknownName> {
        let lower = name.to_lowercase();
        let built_in = self.built_in.find(&lower);
        if is_conclusive(&self.built_in, &lower) {
            return Ok(built_in);
        }
        if let Some(upstream) = self.upstream {
            if let Some(resource) = literal(&lower)
                && self.is_served(upstream, &resource, outage).await
            {
                return Ok(vec![Match { named: resource.into(), can_watch: true }]);
            }
            self.discover(upstream, &lower, outage).await;
        }
        let discovered = self.discovered.as_ref().map_or_default(|catalog| catalog.find(&lower));
        let found = [discovered, built_in].into_iter().find(|matches| !matches.is_empty());
        found.ok_or_else(|| self.unknown(name))
    }

    async fn is_served(&mut self, upstream: &Upstream, resource: &GroupResource, outage: Outage) -> bool {
        let attempt = || Box::pin(preferred_version(upstream, resource));
        match outage {
            Outage::Wait => self.retries.run(resource, attempt).await.is_ok(),
            Outage::GiveUp => self.failure.is_none() && attempt().await.is_ok(),
        }
    }

    async fn discover(&mut self, upstream: &Upstream, name: &str, outage: Outage) {
        let attempt = || discovery::catalog(upstream);
        let result = match outage {
            _ if self.discovered.is_some() => return,
            Outage::Wait => self.retries.run(&GroupResource::parse(name), attempt).await,
            Outage::GiveUp if self.failure.is_some() => return,
            Outage::GiveUp => attempt().await,
        };
        (self.discovered, self.failure) = match result {
            Ok(catalog) => (Some(catalog), None),
            Err(error) => (None, Some(format!("{:#}", anyhow::Error::new(error)))),
        };
    }

    fn unknown(&self, name: &str) -> UnknownName {
        let lower = name.to_lowercase();
        let suggestion = self.discovered.as_ref().unwrap_or(&self.built_in).suggest(&lower);
        let may_exist = |resource: &GroupResource| {
            let (label, rest) = catalog::split(&resource.group);
            let is_built_in = self.built_in.has_group(&resource.group)
                || (catalog::is_version(label) && self.built_in.has_group(rest));
            // A later release may add to a built-in group. The group of a custom resource has a dot.
            match is_built_in {
                true => suggestion.is_none() && !catalog::is_version(label),
                false => !rest.is_empty(),
            }
        };
        let assumed = literal(&lower).filter(may_exist);
        let missing = self.discovered.as_ref().map_or_default(|catalog| catalog.missing.clone());
        UnknownName { name: name.to_owned(), suggestion, failure: self.failure.clone(), missing, assumed }
    }
}

impl UnknownName {
    /// The resource that the name is taken for, or else the usage error of `flag`.
    pub(crate) fn assumed_or_error(&self, flag: &str) -> Result<GroupResource, CliError> {
        self.assumed.clone().ok_or_else(|| CliError::Usage(format!("{flag}: {self}")))
    }
}

impl fmt::Display for UnknownName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        match &self.failure {
            Some(failure) => {
                let failure = failure.lines().next().unwrap_or_default();
                write!(f, "{name:?} is not a built-in resource, and discovery is unavailable ({failure})")?;
            }
            None => write!(f, "the apiserver serves no resource {name:?}")?,
        }
        if let [first, others @ ..] = self.missing.as_slice() {
            let more = if others.is_empty() { "" } else { " and others" };
            write!(f, " (discovery of {first:?}{more} failed)")?;
        }
        match (&self.suggestion, &self.failure) {
            (Some(suggestion), _) => write!(f, "; did you mean {:?}?", suggestion.to_string()),
            (None, Some(_)) => write!(f, "; write a custom resource as plural.group"),
            (None, None) => write!(f, "; `kubectl api-resources` lists the names"),
        }
    }
}

impl Mirrored {
    /// Warns about the names that the apiserver does not know yet, since each may be a typo.
    pub(crate) fn warn_of_unconfirmed(&self) {
        for unknown in &self.unconfirmed {
            warn!(cause = %unknown, "a name in {} is taken as plural.group, and its mirror waits for a definition", self.flag);
        }
    }

    /// The usage error for a mirror that cannot start.
    pub(crate) fn explain(&self, error: StartError) -> CliError {
        let flag = self.flag;
        let resource = match error {
            StartError::Describe { source: DiscoveryError::Describe(error), .. } => match error {
                DescribeError::Unknown(resource) => resource,
                error => return cannot_mirror(flag, &error),
            },
            error => return CliError::usage(flag, error),
        };
        let unknown = self.unconfirmed.iter().find(|unknown| unknown.assumed.as_ref() == Some(&resource));
        if let Some(unknown) = unknown {
            return CliError::Usage(format!("{flag}: {unknown}"));
        }
        let mut named = self.named.iter().filter(|named| named.resource == resource);
        let version = named.find_map(|named| Some(format!(" in version {}", named.version.as_ref()?)));
        CliError::Usage(format!(
            "{flag}: the apiserver does not serve {resource}{}; `kubectl api-resources` lists the resources",
            version.unwrap_or_default()
        ))
    }
}

/// The names of a flag, without blanks around them and without empty ones.
pub(crate) fn non_empty(names: &[String]) -> impl Iterator<Item = &str> {
    names.iter().map(|name| name.trim()).filter(|name| !name.is_empty())
}

/// Whether the meaning of a name depends on the cluster.
pub(crate) fn needs_cluster(name: &str) -> bool {
    !is_conclusive(&Catalog::built_in(), &name.to_lowercase())
}

/// Whether a lower-case name means the same built-in resource in every cluster. Custom resources can join a
/// category, and can take the name of a resource that the cluster lacks.
fn is_conclusive(built_in: &Catalog, name: &str) -> bool {
    let names_group = !catalog::split(name).1.is_empty();
    let is_certain = |found: &Match| names_group || built_in::is_always_served(&found.named.resource);
    built_in.members(name).is_empty() && built_in.find(name).first().is_some_and(is_certain)
}

/// A lower-case name as `plural.group`, if it has that form.
fn literal(name: &str) -> Option<GroupResource> {
    let is_label = |label: &str| {
        !label.is_empty() && label.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
    };
    (name.contains('.') && name.split('.').all(is_label)).then(|| GroupResource::parse(name))
}

fn cannot_mirror(flag: &str, error: &DescribeError) -> CliError {
    CliError::Usage(format!("{flag}: {error}; remove the name, and weir passes its reads through"))
}
