//! Finds the weir that `weir status` and `weir top` show: one process, or all pods that the chart has installed.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;

use anyhow::anyhow;
use clap::Args;
use serde_json::Value;
use tokio::net::TcpStream;
use weir_daemon::Lifecycle;
use weir_peer::members::NodeAddress;
use weir_routing::client;
use weir_upstream::{Origin, Upstream, UpstreamOptions};

use crate::admin_client::{self, parse_address};
use crate::args::parse;
use crate::cluster::requests::Session;
use crate::cluster::{Cluster, objects};
use crate::error::CliError;
use crate::output::OutputFormat;
use crate::report::sum::{self, Pod, Summable};

/// The admin port of `weir dev`'s guide, and of the chart's pods from within.
const LOCAL_ADMIN: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 9090));

/// Options of the commands that read the admin ports.
#[derive(Debug, Args)]
pub(crate) struct ReportArguments {
    /// Admin address of one weir process, or of a kubectl port-forward to it. Defaults to $WEIR_ADMIN, then to 127.0.0.1:9090 if
    /// anything listens there. Otherwise all of weir's pods in the kubeconfig's cluster are added up.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    #[arg(conflicts_with_all = ["kubeconfig", "context", "namespace"])]
    admin: Option<NodeAddress>,
    /// Add up weir's pods in the cluster of this kubeconfig. Defaults to the files in $KUBECONFIG, then ~/.kube/config.
    #[arg(long, value_name = "FILE", value_parser = parse::path_or_empty())]
    kubeconfig: Option<PathBuf>,
    /// Add up weir's pods in the cluster of this context.
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Add up weir's pods in this namespace. By default all namespaces are searched.
    #[arg(short, long, value_name = "NAME", value_parser = parse::namespace)]
    namespace: Option<String>,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) output: OutputFormat,
}

/// The source of the reports.
pub(crate) enum Installation {
    Process(NodeAddress),
    Pods { upstream: Upstream, namespace: Option<String> },
}

impl ReportArguments {
    /// Chooses the source once, so that a repeated report stays with it.
    pub(crate) async fn installation(&self, lifecycle: &Lifecycle) -> Result<Installation, CliError> {
        if let Some(admin) = &self.admin {
            return Ok(Installation::Process(admin.clone()));
        }
        let origin = Origin::Kubeconfig { path: self.kubeconfig.clone(), context: self.context.clone() };
        let names_cluster = self.kubeconfig.is_some() || self.context.is_some() || self.namespace.is_some();
        // clap would take the variable for a flag that conflicts with the others.
        if !names_cluster && let Some(admin) = std::env::var_os("WEIR_ADMIN") {
            let admin = parse_address(&admin.to_string_lossy());
            return admin
                .map(Installation::Process)
                .map_err(|error| CliError::Usage(format!("WEIR_ADMIN: {error}")));
        }
        if !names_cluster && (origin.is_absent() || is_listening(LOCAL_ADMIN).await) {
            return Ok(Installation::Process(LOCAL_ADMIN.into()));
        }
        let upstream = Upstream::load(UpstreamOptions::new(origin, Vec::new()), lifecycle).await;
        let upstream = upstream.map_err(|error| CliError::usage("--kubeconfig", error))?;
        Ok(Installation::Pods { upstream, namespace: self.namespace.clone() })
    }
}

impl Installation {
    /// Gets the report of the process, or the sum of the pods' reports. It fails if no pod answers.
    pub(crate) async fn report<T: Summable>(&self) -> Result<T, CliError> {
        match self {
            Self::Process(address) => admin_client::fetch(address, T::PATH)
                .await
                .map_err(|error| CliError::failed("read the admin port", error)),
            Self::Pods { upstream, namespace } => {
                Box::pin(add_up(upstream, namespace.as_deref())).await.map_err(|error| {
                    CliError::failed("read weir's pods (--admin names one process instead)", error)
                })
            }
        }
    }
}

async fn add_up<T: Summable>(upstream: &Upstream, namespace: Option<&str>) -> anyhow::Result<T> {
    let session = Session::open(client::connect(upstream).await?).await?;
    let cluster = Cluster { upstream, session: &session, is_in_cluster: false };
    let found = cluster.pods(namespace, T::ROLES).await?;
    require_one_release(&found, namespace)?;

    let mut reports = Vec::new();
    let mut pods = Vec::new();
    for (pod, result) in found.iter().zip(cluster.reports(&found, T::PATH).await) {
        let name = objects::name(pod);
        let error = match result {
            Ok(report) => {
                reports.push((name.into(), report));
                None
            }
            Err(error) => Some(format!("{:#}", anyhow::Error::from_boxed(error.source)).into()),
        };
        pods.push(Pod { name: name.into(), error });
    }
    if reports.is_empty() {
        return Err(anyhow!(sum::describe(&pods)[1..].join("; ")));
    }
    Ok(T::sum(reports, pods))
}

/// A namespace holds one release.
fn require_one_release(pods: &[Value], wanted: Option<&str>) -> anyhow::Result<()> {
    let namespaces = Vec::from_iter(pods.iter().map(objects::namespace).collect::<BTreeSet<_>>());
    match (namespaces.len(), wanted) {
        (0, None) => Err(anyhow!("the cluster has no pod of weir's chart")),
        (0, Some(namespace)) => Err(anyhow!("the namespace {namespace} has no pod of weir's chart")),
        (1, _) => Ok(()),
        _ => {
            Err(anyhow!("weir runs in the namespaces {}; choose one with --namespace", namespaces.join(", ")))
        }
    }
}

/// A port whose backlog is full belongs to a process too.
async fn is_listening(address: SocketAddr) -> bool {
    !matches!(tokio::time::timeout(admin_client::TIMEOUT, TcpStream::connect(address)).await, Ok(Err(_)))
}
