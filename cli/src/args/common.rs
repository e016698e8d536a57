//! Command-line options shared by several commands, and the values built from them. Errors are one sentence
//! long.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::BoolishValueParser;
use http::Uri;
use weir_daemon::Lifecycle;
use weir_daemon::listener::is_loopback;
use weir_daemon::tls::{Group, TlsSettings};
use weir_peer::PeerFiles;
use weir_peer::members::{Members, NodeAddress, StaticNode, SystemResolver};
use weir_shard_node::TickNamespace;
use weir_upstream::{Origin, Upstream, UpstreamOptions};

use crate::args::logging::LoggingArguments;
use crate::args::{heading, parse};
use crate::error::CliError;

/// Options for connecting to upstream.
#[derive(Debug, Args)]
pub(crate) struct UpstreamArguments {
    /// Kubeconfig of weir's own identity, which must be allowed to list and watch the mirrored resources.
    /// Defaults to the files in $KUBECONFIG, then ~/.kube/config, then the pod's service account.
    #[arg(long, value_name = "FILE", conflicts_with = "in_cluster", value_parser = parse::path_or_empty())]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use instead of the current one.
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Use the pod's service account instead of a kubeconfig.
    #[arg(long, help_heading = heading::UPSTREAM)]
    pub(crate) in_cluster: bool,
    /// URL of a kube-apiserver instance; repeat for each. Defaults to the addresses of the kubeconfig's
    /// server.
    #[arg(long, value_name = "URL", help_heading = heading::UPSTREAM)]
    pub(crate) upstream: Vec<Uri>,
    /// Find the instances in the EndpointSlices of the Service default/kubernetes, and follow their changes. The
    /// kubeconfig's server is used while none of them responds.
    #[arg(long, conflicts_with = "upstream", help_heading = heading::UPSTREAM)]
    pub(crate) discover_apiservers: bool,
    /// Key exchanges to offer the apiserver, by number. 29,23,24 leaves out the post-quantum ones, whose large hello some
    /// gateways drop. Defaults to all that weir has.
    #[arg(long, value_name = "NUMBER,…", value_delimiter = ',', help_heading = heading::UPSTREAM)]
    upstream_tls_curve_preferences: Vec<Group>,
}

/// Options for discovering the shard nodes.
#[derive(Debug, Args)]
#[group(required = true)]
pub(crate) struct NodesArguments {
    /// Shard and address of a shard node; repeat for each. 0/4=10.0.0.7:7443 is a replica of the first of
    /// four shards.
    #[arg(long, value_name = "I/N=HOST:PORT", conflicts_with = "nodes_dns", value_parser = parse::static_node)]
    #[arg(help_heading = heading::NODES)]
    node: Vec<StaticNode>,
    /// DNS name of the shard nodes, such as a headless Service. It is resolved every 5 s.
    #[arg(long, value_name = "NAME:PORT", requires = "shards", value_parser = parse::node_address)]
    #[arg(help_heading = heading::NODES)]
    pub(crate) nodes_dns: Option<NodeAddress>,
    /// Number of shards, required with --nodes-dns.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    #[arg(help_heading = heading::NODES)]
    shards: Option<u16>,
}

/// Options of the feeds.
#[derive(Debug, Args)]
pub(crate) struct FeedArguments {
    /// Prove quiet mirrors fresh by patching the object weir-tick in this namespace, at most five times a
    /// second. Create one object per resource and allow weir to patch it.
    #[arg(long, value_name = "NAMESPACE", help_heading = heading::MIRRORS)]
    pub(crate) tick: Option<TickNamespace>,
}

/// Options for mutual TLS between weir's processes.
#[derive(Debug, Args)]
pub(crate) struct PeerArguments {
    /// PEM file with the CA of shard nodes and proxies. Shard nodes and proxies need it, with --peer-cert and
    /// --peer-key.
    #[arg(long, value_name = "FILE", requires_all = ["peer_cert", "peer_key"])]
    #[arg(help_heading = heading::PEER_TLS)]
    peer_ca: Option<PathBuf>,
    /// PEM file with this process's peer certificate, for example from `weir certs`.
    #[arg(long, value_name = "FILE", requires_all = ["peer_ca", "peer_key"])]
    #[arg(help_heading = heading::PEER_TLS)]
    peer_cert: Option<PathBuf>,
    /// PEM file with the private key of --peer-cert.
    #[arg(long, value_name = "FILE", requires_all = ["peer_ca", "peer_cert"])]
    #[arg(help_heading = heading::PEER_TLS)]
    peer_key: Option<PathBuf>,
    /// For tests and benchmarks: without peer certificates, use plain text on loopback. Every user of this machine
    /// can then read all mirrors.
    #[arg(long, env = "WEIR_PEER_PLAINTEXT", hide_env_values = true, value_parser = BoolishValueParser::new())]
    #[arg(help_heading = heading::PEER_TLS)]
    peer_plaintext: bool,
}

/// Options of every long-running command.
#[derive(Debug, Args)]
pub(crate) struct CommonArguments {
    /// Mirror only these resources, named as for kubectl, and load them before reporting ready: pods,deploy.
    /// By default all resources but leases and secrets are mirrored on demand.
    #[arg(long, value_name = "RESOURCE,…", value_delimiter = ',', value_parser = parse::mirror_name)]
    pub(crate) mirror: Vec<String>,
    /// Also mirror these resources, and load them before reporting ready: pods,secrets:protobuf. The encoding is
    /// json, which is the default, or protobuf. It excludes no other resource. Shard nodes need it too.
    #[arg(long, value_name = "RESOURCE[:ENCODING],…", value_delimiter = ',', help_heading = heading::MIRRORS)]
    pub(crate) preload: Vec<String>,
    /// Stop a mirror that has been unused for this long, unless --mirror or --preload started it.
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = parse::duration)]
    #[arg(help_heading = heading::MIRRORS)]
    pub(crate) idle: Duration,
    /// Memory limit for mirrors, such as 2Gi; at least 1Mi. Above it weir trims history and stops unused mirrors. A
    /// mirror that still does not fit is abandoned, and its reads pass through. Defaults to 80 % of the cgroup limit, if there is one.
    #[arg(long, value_name = "BYTES", value_parser = parse::memory_limit)]
    #[arg(help_heading = heading::MIRRORS)]
    pub(crate) memory_limit: Option<u64>,
    /// Serve /livez, /readyz, /metrics, a web page, and the data for weir status and weir top on this address, over
    /// plain HTTP.
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse::listen_address)]
    pub(crate) admin: Option<SocketAddr>,
    #[command(flatten)]
    pub(crate) logging: LoggingArguments,
    /// Allow core dumps and debuggers. They are disabled by default because memory holds tokens and objects.
    #[arg(long, help_heading = heading::LOGGING)]
    pub(crate) core_dumps: bool,
    /// Exit when stdin closes, so that the process ends with its parent.
    #[arg(long, hide = true)]
    pub(crate) until_stdin_ends: bool,
}

impl UpstreamArguments {
    /// Loads the upstream configuration. Connects only to discover the apiservers.
    pub(crate) async fn load(self, lifecycle: &Lifecycle) -> Result<Upstream, CliError> {
        let origin = self.origin();
        let tls = TlsSettings { groups: self.upstream_tls_curve_preferences, ..TlsSettings::default() };
        let options = UpstreamOptions { origin, urls: self.upstream, tls };
        let loaded = match self.discover_apiservers {
            true => Box::pin(Upstream::load_and_discover(options, lifecycle)).await,
            false => Upstream::load(options, lifecycle).await,
        };
        let protected = loaded.and_then(|upstream| upstream.require_protection().map(|()| upstream));
        protected.map_err(|error| CliError::usage("--kubeconfig, --upstream", error))
    }

    /// Whether neither the flags nor the defaults name a cluster.
    pub(crate) fn has_no_cluster(&self) -> bool {
        self.upstream.is_empty() && self.origin().is_absent()
    }

    fn origin(&self) -> Origin {
        match self.in_cluster {
            true => Origin::InCluster,
            false => Origin::Kubeconfig { path: self.kubeconfig.clone(), context: self.context.clone() },
        }
    }
}

impl NodesArguments {
    /// The address by which the others know the node that listens on `bound`. `--node` may spell it differently if
    /// the node is on this machine.
    pub(crate) fn own_address(&self, bound: SocketAddr) -> NodeAddress {
        let exact = NodeAddress::from(bound);
        let listed = || self.node.iter().map(|node| &node.address);
        let is_local = bound.ip() == Ipv4Addr::LOCALHOST || bound.ip().is_unspecified();
        if !is_local || listed().any(|address| *address == exact) {
            return exact;
        }
        let aliases = ["localhost", "127.0.0.1"].map(|host| format!("{host}:{}", bound.port()));
        listed()
            .find(|address| aliases.iter().any(|alias| alias == address.as_str()))
            .cloned()
            .unwrap_or(exact)
    }

    /// The shard node membership, static or from DNS.
    pub(crate) fn members(&self, lifecycle: &Lifecycle) -> Result<Members, CliError> {
        match (self.nodes_dns.clone(), self.shards) {
            (Some(name), Some(shards)) => {
                Ok(Members::dns(name, usize::from(shards), SystemResolver, lifecycle))
            }
            _ => Members::fixed(self.node.clone()).map_err(|error| CliError::usage("--node", error)),
        }
    }
}

impl PeerArguments {
    /// The certificates and the key that weir reads.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.peer_ca, &self.peer_cert, &self.peer_key].into_iter().flatten()
    }

    /// Fails without peer certificates, unless plain text is allowed and no node is known to be on another machine. The
    /// dialer checks the addresses of names.
    pub(crate) fn require_protection(&self, nodes: &NodesArguments) -> Result<(), CliError> {
        if self.peer_ca.is_some() {
            return Ok(());
        }
        let mut addresses = nodes.node.iter().filter_map(|node| node.address.as_str().parse().ok());
        let problem = match (self.peer_plaintext, addresses.find(|address| !is_loopback(*address))) {
            (true, None) => return Ok(()),
            (true, Some(address)) => {
                format!("--peer-plaintext works on loopback only, and not with {address}")
            }
            (false, _) => {
                "without peer certificates, every user of this machine could read all mirrors".to_owned()
            }
        };
        Err(CliError::Usage(format!(
            "{problem}; create certificates with `weir certs`, and pass --peer-ca, --peer-cert and --peer-key"
        )))
    }

    /// Whether the flags give neither certificates nor the permission to do without.
    pub(crate) fn lacks_certificates(&self) -> bool {
        self.peer_ca.is_none() && !self.peer_plaintext
    }

    /// The peer TLS files, if they are configured.
    pub(crate) fn files(self) -> Option<PeerFiles> {
        Some(PeerFiles { ca: self.peer_ca?, certificate: self.peer_cert?, key: self.peer_key? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_finds_itself_under_another_spelling_of_this_machine() {
        let listed = ["0/3=localhost:1", "1/3=127.0.0.1:2", "2/3=192.0.2.1:3"];
        let node = listed.map(|text| text.parse::<StaticNode>().unwrap()).to_vec();
        let nodes = NodesArguments { node, nodes_dns: None, shards: None };
        for (bound, own) in [
            ("127.0.0.1:1", "localhost:1"),
            ("[::]:2", "127.0.0.1:2"),
            ("127.0.0.2:1", "127.0.0.2:1"),
            ("0.0.0.0:3", "0.0.0.0:3"),
        ] {
            assert_eq!(nodes.own_address(bound.parse().unwrap()).as_str(), own);
        }
    }
}
