//! Sets up the simulated cluster: TLS instances, the kubeconfig and the CRD.

use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::stream::unfold;
use http::Uri;
use weir_core::GroupVersionResource;
use weir_daemon::clients::{ClientTls, ListenerCertificate};
use weir_sim::{Cluster, Handle, Node, Op, ResourceInfo, Scope, Sim};

use super::{Pki, WEIR};
use crate::client::Server;
use crate::relay::Relays;

/// An upstream instance. Its handle is `None` once it is killed.
pub(super) struct Instance {
    pub(super) handle: Mutex<Option<Handle>>,
    pub(super) server: Server,
}

/// A temporary directory, removed on drop.
pub(super) struct Directory(pub(super) PathBuf);

/// Creates the CRD, from which weir learns that gauges are custom resources and which fields are selectable.
pub(super) fn define_gauges(cluster: &mut Cluster) {
    let definitions = GroupVersionResource::new("apiextensions.k8s.io", "v1", "customresourcedefinitions");
    let resource =
        cluster.register(ResourceInfo::built_in(definitions, "CustomResourceDefinition", Scope::Cluster));
    let gauges = r#"{"metadata":{"name":"gauges.metering.weir.test"},"spec":{"group":"metering.weir.test",
        "versions":[{"name":"v1","served":true,"selectableFields":[{"jsonPath":".spec.unit"}]}]}}"#;
    let body = Node::parse(gauges.as_bytes()).unwrap();
    cluster.apply(Op::Create { resource, namespace: None, body }).unwrap();
}

/// Registers all RBAC resources, without which weir cannot follow changes of permissions.
pub(crate) fn define_rbac(sim: &Sim) {
    for (plural, kind, scope) in [
        ("roles", "Role", Scope::Namespaced),
        ("rolebindings", "RoleBinding", Scope::Namespaced),
        ("clusterroles", "ClusterRole", Scope::Cluster),
        ("clusterrolebindings", "ClusterRoleBinding", Scope::Cluster),
    ] {
        let resource = GroupVersionResource::new("rbac.authorization.k8s.io", "v1", plural);
        sim.with(|cluster| cluster.register(ResourceInfo::built_in(resource, kind, scope)));
    }
}

/// Starts the simulator's instances and writes the kubeconfig.
pub(super) fn serve(sim: &Sim, directory: &Directory, pki: &Pki) -> Vec<Instance> {
    let tls = ClientTls::new(ListenerCertificate::Loopback, Some(pki.proxy_ca())).unwrap();
    let ca_pem = tls.ca_pem().unwrap().to_owned();
    sim.with_users(|users| users.trust_front_proxy(&pki.front));
    let mut instances = Vec::new();
    for index in 0..sim.read(Cluster::instances) {
        let listener = crate::network::listen();
        let address = listener.local_address();
        let streams = unfold(listener, async |listener| Some((listener.accept().await.0, listener)));
        let handle = sim.serve_streams(index, address, Some(tls.config()), streams);
        let server = Server::new(handle.addr(), &ca_pem);
        instances.push(Instance { handle: Mutex::new(Some(handle)), server });
    }
    directory.write_kubeconfig(&instances[0].server, &ca_pem);
    instances
}

/// The instances' URLs, or those of a new relay to each.
pub(super) fn urls(instances: &[Instance], relays: Option<&[Relays]>) -> Vec<Uri> {
    let url = |(index, instance): (usize, &Instance)| {
        let direct = instance.server.address;
        format!("https://{}", relays.map_or(direct, |relays| relays[index].to(direct))).parse().unwrap()
    };
    instances.iter().enumerate().map(url).collect()
}

impl Directory {
    pub(super) fn new() -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("weir-world-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    fn write_kubeconfig(&self, server: &Server, ca_pem: &str) {
        let ca = self.0.join("ca.crt");
        std::fs::write(&ca, ca_pem).unwrap();
        let kubeconfig = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: sim\n\
             clusters: [{{name: sim, cluster: {{server: \"https://{}\", certificate-authority: {ca:?}}}}}]\n\
             users: [{{name: sim, user: {{token: {WEIR}}}}}]\n\
             contexts: [{{name: sim, context: {{cluster: sim, user: sim}}}}]\n",
            server.address
        );
        std::fs::write(self.0.join("kubeconfig"), kubeconfig).unwrap();
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}
