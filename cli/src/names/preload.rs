//! Resolves the values of `--preload`, each a resource's name with an optional encoding.

use std::collections::BTreeSet;

use weir_core::GroupResource;
use weir_core::mirror::Representation;
use weir_core::object::SchemaError;
use weir_core::policy::{MirrorPolicy, NamedResource, Preload};
use weir_proto::session::UnmirroredReason;
use weir_proxy::StartError;
use weir_shard_node::{DescribeError, DiscoveryError};

use super::{Mirrored, Resolver, catalog, non_empty};
use crate::error::CliError;

const FLAG: &str = "--preload";

/// The mirrors of `--preload`.
#[derive(Debug)]
pub(crate) struct Preloaded {
    pub(crate) preloads: Vec<Preload>,
    pub(crate) names: Mirrored,
}

impl Resolver<'_> {
    /// Resolves `--preload`, like [`Self::mirrored`].
    pub(crate) async fn preloaded(&mut self, values: &[String]) -> Result<Preloaded, CliError> {
        let values: Vec<_> = non_empty(values).map(parse).collect::<Result<_, _>>()?;
        let mut preloads = BTreeSet::new();
        let mut names = Mirrored { flag: FLAG, named: Vec::new(), unconfirmed: Vec::new() };
        for (name, representation) in values {
            let found = self.mirrored_by(FLAG, &[name.to_owned()]).await?;
            let versioned =
                found.unconfirmed.iter().filter_map(|unknown| with_version(unknown.assumed.as_ref()?));
            let readings = found.named.iter().cloned().chain(versioned);
            preloads.extend(readings.map(|named| Preload { named, representation }));
            names.named.extend(found.named);
            names.unconfirmed.extend(found.unconfirmed);
        }
        Ok(Preloaded { preloads: preloads.into_iter().collect(), names })
    }
}

impl Preloaded {
    /// The policy of these mirrors and those of `--mirror`.
    pub(crate) fn policy_with(&self, mirrored: &Mirrored) -> MirrorPolicy {
        MirrorPolicy { named: mirrored.named.clone(), preloads: self.preloads.clone() }
    }

    /// The usage error for a mirror that cannot start.
    pub(crate) fn explain(&self, error: StartError) -> CliError {
        match error {
            StartError::Unmirrored { resource, reason: UnmirroredReason::NotEncoded }
            | StartError::Describe {
                resource,
                source:
                    DiscoveryError::Describe(DescribeError::Schema { source: SchemaError::NoProtobuf, .. }),
            } => {
                CliError::Usage(format!("{FLAG}: {resource} has no protobuf encoding; write {resource}:json"))
            }
            error => self.names.explain(error),
        }
    }
}

/// Reads `widgets.v1.example.com` as a version of `widgets.example.com`. Without a definition, nothing tells whether `v1` is a
/// version or the start of the group, so weir waits for both resources.
pub(crate) fn with_version(literal: &GroupResource) -> Option<NamedResource> {
    let (version, group) = catalog::split(&literal.group);
    let resource = GroupResource { group: group.into(), resource: literal.resource.clone() };
    (catalog::is_version(version) && group.contains('.'))
        .then(|| NamedResource { resource, version: Some(version.into()) })
}

/// Splits a value into its name and its encoding.
pub(crate) fn parse(value: &str) -> Result<(&str, Representation), CliError> {
    let (name, representation) = value.split_once(':').unwrap_or((value, "json"));
    match representation.trim().to_lowercase().as_str() {
        "json" if !name.is_empty() => Ok((name, Representation::JSON)),
        "protobuf" if !name.is_empty() => Ok((name, Representation::PROTOBUF)),
        _ => Err(CliError::Usage(format!(
            "{FLAG}: expected RESOURCE, RESOURCE:json or RESOURCE:protobuf, not {value:?}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn resolve(values: &[&str]) -> Result<Vec<String>, String> {
        let values: Vec<_> = values.iter().copied().map(str::to_owned).collect();
        let preloaded = Resolver::without_cluster("none").preloaded(&values).await;
        let preloads = preloaded.map_err(|error| error.to_string())?.preloads;
        Ok(preloads
            .iter()
            .map(|one| format!("{} {:?}", one.named.resource, one.representation.format()))
            .collect())
    }

    #[tokio::test]
    async fn values_are_kubectl_names_with_an_optional_encoding() {
        let preloads = resolve(&["po", " Secret:Protobuf", "", "pods:json", "pods:protobuf"]).await;
        assert_eq!(preloads.unwrap(), ["pods Json", "pods Protobuf", "secrets Protobuf"]);
        for value in ["pods:yaml", "pods:", ":json", "pods:json:json", "podz", "cs"] {
            let error = resolve(&[value]).await.unwrap_err();
            assert!(error.starts_with("--preload: "), "{value}: {error}");
        }
    }

    #[tokio::test]
    async fn an_undefined_name_may_have_a_version_or_a_group_that_looks_like_one() {
        let preloads = resolve(&["pumps.farm.test", "tanks.v2.farm.test"]).await;
        assert_eq!(
            preloads.unwrap(),
            ["pumps.farm.test Json", "tanks.farm.test Json", "tanks.v2.farm.test Json"]
        );
    }
}
