//! `weir rbac`: prints manifests with the minimum permissions for weir's own identity.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};
use std::path::PathBuf;
use std::str::FromStr;

use clap::Args;
use weir_core::GroupResource;
use weir_daemon::Lifecycle;
use weir_upstream::{Origin, Upstream, UpstreamOptions};

use crate::args::parse;
use crate::error::CliError;
use crate::names::{self, Resolver};
use crate::output;
use crate::permissions::{self, Need, Role, Scope, quoted};

const EXAMPLES: &str = "\
Examples:
  # Print the roles of a weir that mirrors pods and deployments.
  weir rbac --mirror pods,deployments

  # Let the service account weir:weir mirror built-in resources on demand.
  weir rbac --built-in --local-authorization \\
    --service-account weir:weir --proxy-service-account weir:weir | kubectl apply -f -";

/// Arguments of `weir rbac`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RbacArguments {
    /// Resources to allow, named as for kubectl: pods,deploy. Without it or --built-in, the role weir:mirrored
    /// is left out and you must grant list and watch yourself.
    #[arg(long, value_name = "RESOURCE,…", value_delimiter = ',')]
    mirror: Vec<String>,
    /// Allow every built-in resource that weir mirrors on demand: all but leases and secrets.
    #[arg(long)]
    built_in: bool,
    /// Bind the roles for reading the apiserver (`weir shard` or `weir serve`) to this service account. The
    /// names of the roles and bindings end in the account.
    #[arg(long, value_name = "NAMESPACE:NAME")]
    service_account: Option<ServiceAccount>,
    /// Bind the role for serving clients (`weir proxy` or `weir serve`) to this service account.
    #[arg(long, value_name = "NAMESPACE:NAME")]
    proxy_service_account: Option<ServiceAccount>,
    /// Add the optional role weir:local-authorization, with which weir decides most reads without an access
    /// review. It is bound to --proxy-service-account.
    #[arg(long)]
    local_authorization: bool,
    /// Leave out the permission to create SubjectAccessReviews, which weir uses only with --client-ca-file.
    #[arg(long)]
    tokens_only: bool,
    /// Kubeconfig of the cluster in which names of custom resources are looked up. Defaults to $KUBECONFIG or
    /// ~/.kube/config. Built-in names and plural.group work without a cluster.
    #[arg(long, value_name = "FILE", value_parser = parse::path_or_empty())]
    kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use instead of the current one.
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

/// The subject of a role binding.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ServiceAccount {
    namespace: String,
    name: String,
}

/// Error for a malformed service account name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected NAMESPACE:NAME")]
struct InvalidServiceAccount;

/// Prints the roles.
pub(crate) async fn rbac(arguments: RbacArguments) -> Result<(), CliError> {
    let scope = Scope { named: Box::pin(resolve(&arguments)).await?, has_built_in: arguments.built_in };
    let RbacArguments { service_account, proxy_service_account, .. } = &arguments;
    let reads = scope.shard_roles().into_iter().map(|role| (role, service_account));
    let local = arguments.local_authorization.then(permissions::local_authorization_role);
    let mut proxy = scope.proxy_role();
    proxy.rules.retain(|rule| !(arguments.tokens_only && rule.need == Need::ClientCertificates));
    let serves = std::iter::once(proxy).chain(local);
    let all = reads.chain(serves.map(|role| (role, proxy_service_account)));
    let manifests = all.flat_map(|(mut role, account)| {
        // An unbound role has an account in its name too, or it would replace one that another weir uses.
        if let Some(owner) = account.as_ref().or(service_account.as_ref()).or(proxy_service_account.as_ref())
        {
            role.name = permissions::name_for_account(&role.name, owner);
        }
        let binding = account.as_ref().map(|account| binding(&role, account));
        std::iter::once(role.to_string()).chain(binding)
    });
    output::print(&manifests.collect::<Vec<_>>().join("---\n")).map(drop)
}

/// Resolves `--mirror`, and reads the kubeconfig only if a name needs it. RBAC's wildcard stays as it is.
async fn resolve(arguments: &RbacArguments) -> Result<BTreeSet<GroupResource>, CliError> {
    let (wildcards, others): (Vec<&str>, Vec<&str>) =
        names::non_empty(&arguments.mirror).partition(|name| name.split('.').any(|label| label == "*"));
    let mut resources: BTreeSet<_> = wildcards.into_iter().map(GroupResource::parse).collect();
    let upstream = match others.iter().copied().any(names::needs_cluster) {
        true => Box::pin(load_upstream(arguments)).await?,
        false => Err(String::new()),
    };
    let mut resolver = match &upstream {
        Ok(upstream) => Resolver::new(upstream),
        Err(reason) => Resolver::without_cluster(reason),
    };
    for name in others {
        match resolver.resolve(name).await {
            Ok(matches) => resources.extend(matches.into_iter().map(|found| found.named.resource)),
            Err(unknown) => {
                let resource = unknown.assumed_or_error("--mirror")?;
                let GroupResource { group, resource: plural } = &resource;
                output::note(&format!(
                    "weir: warning: --mirror: taking {plural} as a plural in the group {group}: {unknown}"
                ));
                resources.insert(resource);
            }
        }
    }
    Ok(resources)
}

/// The cluster, or why there is none. Only a kubeconfig or context that the user named must be usable.
async fn load_upstream(arguments: &RbacArguments) -> Result<Result<Upstream, String>, CliError> {
    let RbacArguments { kubeconfig, context, .. } = arguments;
    let origin = Origin::Kubeconfig { path: kubeconfig.clone(), context: context.clone() };
    match Upstream::load(UpstreamOptions::new(origin, Vec::new()), &Lifecycle::new()).await {
        Err(error) if kubeconfig.is_some() || context.is_some() => {
            Err(CliError::usage("--kubeconfig", error))
        }
        loaded => Ok(loaded.map_err(|error| error.to_string())),
    }
}

impl FromStr for ServiceAccount {
    type Err = InvalidServiceAccount;

    fn from_str(text: &str) -> Result<Self, InvalidServiceAccount> {
        match text.split_once(':') {
            Some((namespace, name)) if !namespace.is_empty() && !name.is_empty() => {
                Ok(Self { namespace: namespace.to_owned(), name: name.to_owned() })
            }
            _ => Err(InvalidServiceAccount),
        }
    }
}

impl Display for ServiceAccount {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.namespace, self.name)
    }
}

fn binding(role: &Role, account: &ServiceAccount) -> String {
    let (name, ServiceAccount { namespace, name: account }) = (quoted(&role.name), account);
    format!(
        "apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {name}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {name}
subjects:
  - kind: ServiceAccount
    name: {}
    namespace: {}
",
        quoted(account),
        quoted(namespace)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_have_two_parts() {
        assert_eq!("weir".parse::<ServiceAccount>(), Err(InvalidServiceAccount));
        let account = "weir:weir-shard".parse::<ServiceAccount>().unwrap();
        let role = &Scope::default().shard_roles()[0];
        assert!(binding(role, &account).ends_with("    name: \"weir-shard\"\n    namespace: \"weir\"\n"));
    }
}
