//! The simulated upstream of `weir dev` and its kubeconfig.

use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use http::Uri;
use weir_core::{GroupVersionResource, Status};
use weir_daemon::Lifecycle;
use weir_daemon::tls::ServerTls;
use weir_sim::{Handle, Listen, Node, Op, ResourceInfo, Scope, Sim, object};
use weir_upstream::{Origin, Upstream, UpstreamOptions};

use crate::error::CliError;

/// Bearer token of the simulated apiserver's admin user.
pub(super) const TOKEN: &str = "admin";

/// The running simulator instances and the directory with their kubeconfig.
pub(super) struct SimulatedCluster {
    handles: Vec<Handle>,
    directory: PathBuf,
}

impl SimulatedCluster {
    /// Starts the instances and writes their kubeconfig and CA.
    pub(super) async fn start(sim: &Sim, instances: u8, directory: &Path) -> Result<Self, CliError> {
        let tls =
            ServerTls::self_signed().map_err(|error| CliError::failed("generate a certificate", error))?;
        let mut handles = Vec::new();
        for index in 0..usize::from(instances) {
            let listen = Listen { listener: None, tls: Some(tls.config.clone()) };
            let handle = sim.serve(index, listen).await;
            handles.push(handle.map_err(|error| CliError::failed("start the simulated apiserver", error))?);
        }
        let address = handles[0].addr();
        let files = write_files(directory, address, tls.ca_pem.as_deref().unwrap_or_default());
        files.map_err(|error| CliError::failed("write the kubeconfig of the simulated cluster", error))?;
        Ok(Self { handles, directory: directory.to_owned() })
    }

    pub(super) async fn upstream(&self, lifecycle: &Lifecycle) -> Result<Upstream, CliError> {
        let origin = Origin::Kubeconfig { path: Some(self.kubeconfig()), context: None };
        let urls = self.urls().into_iter().map(|url| url.parse::<Uri>());
        let urls = urls.collect::<Result<_, _>>();
        let urls =
            urls.map_err(|error| CliError::failed("parse the URLs of the simulated apiservers", error))?;
        let loaded = Upstream::load(UpstreamOptions::new(origin, urls), lifecycle).await;
        loaded.map_err(|error| CliError::failed("reach the simulated apiserver", error))
    }

    /// The instances' URLs.
    pub(super) fn urls(&self) -> Vec<String> {
        self.handles.iter().map(|handle| format!("https://{}", handle.addr())).collect()
    }

    /// Path of the kubeconfig with weir's own credentials.
    pub(super) fn kubeconfig(&self) -> PathBuf {
        self.directory.join("kubeconfig")
    }

    pub(super) async fn stop(self) {
        for handle in self.handles {
            handle.shutdown().await;
        }
    }
}

/// Creates the CRD for the churn's custom resource. weir reads it to learn that the resource is custom and
/// which fields are selectable; without it, weir would assume a built-in kind, which is serialized
/// differently.
pub(super) fn define_gauges(cluster: &mut weir_sim::Cluster) -> Result<(), Status> {
    let definitions = GroupVersionResource::new("apiextensions.k8s.io", "v1", "customresourcedefinitions");
    let info = ResourceInfo::built_in(definitions, "CustomResourceDefinition", Scope::Cluster);
    let resource = cluster.register(info);
    let gauges = weir_sim::gauges();
    let fields = gauges.selectable.iter().map(|path| object([("jsonPath", Node::from(format!(".{path}")))]));
    let fields = Node::Array(fields.collect());
    let version = object([
        ("name", Node::from(&*gauges.gvr.version)),
        ("served", Node::from(true)),
        ("storage", Node::from(true)),
        ("selectableFields", fields),
    ]);
    let spec = object([
        ("group", Node::from(&*gauges.gvr.group)),
        (
            "names",
            object([("kind", Node::from(&*gauges.kind)), ("plural", Node::from(&*gauges.gvr.resource))]),
        ),
        ("scope", Node::from("Namespaced")),
        ("versions", Node::Array(vec![version])),
    ]);
    let metadata = object([("name", Node::from(gauges.gvr.group_resource().to_string()))]);
    let body = object([("metadata", metadata), ("spec", spec)]);
    cluster.apply(Op::Create { resource, namespace: None, body }).map(drop)
}

/// Serves the two RBAC resources that the simulator lacks, so that weir can watch all four as in a real cluster.
pub(super) fn define_bindings(cluster: &mut weir_sim::Cluster) {
    for (resource, kind, scope) in [
        ("rolebindings", "RoleBinding", Scope::Namespaced),
        ("clusterrolebindings", "ClusterRoleBinding", Scope::Cluster),
    ] {
        let gvr = GroupVersionResource::new("rbac.authorization.k8s.io", "v1", resource);
        cluster.register(ResourceInfo::built_in(gvr, kind, scope));
    }
}

fn write_files(directory: &Path, address: SocketAddr, ca_pem: &str) -> std::io::Result<()> {
    let ca = directory.join("ca.crt");
    std::fs::File::create(&ca)?.write_all(ca_pem.as_bytes())?;
    let kubeconfig = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: sim\n\
         clusters: [{{name: sim, cluster: {{server: \"https://{address}\", certificate-authority: {ca:?}}}}}]\n\
         users: [{{name: sim, user: {{token: {TOKEN}}}}}]\n\
         contexts: [{{name: sim, context: {{cluster: sim, user: sim}}}}]\n"
    );
    std::fs::File::create(directory.join("kubeconfig"))?.write_all(kubeconfig.as_bytes())
}
