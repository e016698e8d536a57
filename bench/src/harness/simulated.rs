//! A simulated apiserver with a collection of config maps, plus the files that weir needs to reach it from
//! any process. Measurements that use it as upstream must exclude its own cost.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use http::Uri;
use weir_core::{MirrorId, ResourceVersion};
use weir_daemon::Lifecycle;
use weir_daemon::tls::ServerTls;
use weir_sim::{ClusterConfig, Handle, Listen, Node, Op, ResourceId, Sim, SimConfig, StoreKey};
use weir_upstream::{Origin as UpstreamOrigin, Upstream, UpstreamOptions};

/// The token of the one user that the simulated apiserver knows.
pub const TOKEN: &str = "admin";
/// The namespace of all objects.
const NAMESPACE: &str = "default";

/// Dimensions of the collection.
#[derive(Clone, Copy, Debug)]
pub struct Collection {
    /// Number of objects.
    pub objects: usize,
    /// Bytes of data per object.
    pub data_bytes: usize,
}

/// The simulated upstream.
pub struct SimulatedUpstream {
    /// The simulator.
    pub sim: Sim,
    /// Its URL and kubeconfig.
    pub origin: UpstreamAccess,
    /// A temporary directory for more files.
    pub files: TempDir,
    resource: ResourceId,
    _handle: Handle,
}

/// Connection details of an upstream.
#[derive(Clone, Debug)]
pub struct UpstreamAccess {
    /// The kubeconfig of weir's own identity.
    pub kubeconfig: PathBuf,
    /// The URL of its only instance.
    pub url: String,
}

/// A temporary directory, removed on drop.
pub struct TempDir(PathBuf);

/// The ID of the config map mirror.
pub fn mirror() -> MirrorId {
    MirrorId::json("", "v1", "configmaps")
}

/// The name of an object.
pub fn name(number: usize) -> String {
    format!("map-{number:06}")
}

impl SimulatedUpstream {
    /// Populates the simulator, starts serving it and writes a kubeconfig for it.
    pub async fn start(collection: Collection) -> Result<Self> {
        let (sim, resource) = filled(collection)?;
        let tls = ServerTls::self_signed()?;
        let files = TempDir::new()?;
        let handle = sim.serve(0, Listen { listener: None, tls: Some(tls.config.clone()) }).await?;
        let origin = UpstreamAccess::write(&files, handle.addr(), &tls)?;
        Ok(Self { sim, origin, files, resource, _handle: handle })
    }

    /// Changes one object.
    pub fn write(&self, number: usize, value: u64) -> Result<ResourceVersion> {
        let patch = format!(r#"{{"metadata":{{"annotations":{{"example.com/round":"{value}"}}}}}}"#);
        let key = StoreKey::new(Some(NAMESPACE), &name(number));
        let written =
            self.sim.apply(Op::Patch { resource: self.resource, key, patch: Node::parse(patch.as_bytes())? });
        let written = written.map_err(|status| anyhow::anyhow!("patch: {status:?}"))?;
        Ok(written.event.context("the patch changed nothing")?.rv)
    }
}

impl UpstreamAccess {
    /// Writes a kubeconfig for the server at `address`.
    pub(crate) fn write(files: &TempDir, address: SocketAddr, tls: &ServerTls) -> Result<Self> {
        let url = format!("https://{address}");
        let ca_file = files
            .write("upstream-ca.pem", tls.ca_pem.as_ref().context("the certificate has no generated CA")?)?;
        Ok(Self { kubeconfig: files.write("kubeconfig", &kubeconfig(&url, &ca_file))?, url })
    }

    /// Creates an upstream client for this process.
    pub async fn connect(&self, lifecycle: &Lifecycle) -> Result<Upstream> {
        let origin = UpstreamOrigin::Kubeconfig { path: Some(self.kubeconfig.clone()), context: None };
        let urls = vec![self.url.parse::<Uri>()?];
        Ok(Upstream::load(UpstreamOptions { origin, urls }, lifecycle).await?)
    }
}

impl TempDir {
    pub(crate) fn new() -> Result<Self> {
        let path = std::env::temp_dir().join(format!("weir-bench-{:016x}", rand::random::<u64>()));
        weir_daemon::internal::create_private_directory(&path)
            .with_context(|| format!("create {}", path.display()))?;
        Ok(Self(path))
    }

    /// The directory's path.
    pub fn directory(&self) -> &Path {
        &self.0
    }

    /// Writes a file in the directory and returns its path.
    pub fn write(&self, name: &str, text: &str) -> Result<PathBuf> {
        let path = self.0.join(name);
        std::fs::write(&path, text).with_context(|| format!("write {}", path.display()))?;
        Ok(path)
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        // Best effort: leftovers are in the system's temporary directory.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Creates a simulator populated with the collection.
fn filled(collection: Collection) -> Result<(Sim, ResourceId)> {
    let cluster = ClusterConfig { instances: 1, ..ClusterConfig::default() };
    let sim = Sim::new(SimConfig { cluster, ..SimConfig::default() });
    let resource = sim.resource("configmaps").context("upstream has no config maps")?;
    let data = "x".repeat(collection.data_bytes);
    for number in 0..collection.objects {
        let object = format!(r#"{{"metadata":{{"name":"{}"}},"data":{{"text":"{data}"}}}}"#, name(number));
        let body = Node::parse(object.as_bytes())?;
        let create = Op::Create { resource, namespace: Some(NAMESPACE.to_owned()), body };
        sim.apply(create).map_err(|status| anyhow::anyhow!("create: {status:?}"))?;
    }
    Ok((sim, resource))
}

fn kubeconfig(url: &str, ca_file: &Path) -> String {
    let ca_file = ca_file.display();
    format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: bench\n\
         clusters: [{{name: bench, cluster: {{server: \"{url}\", certificate-authority: \"{ca_file}\"}}}}]\n\
         users: [{{name: bench, user: {{token: {TOKEN}}}}}]\n\
         contexts: [{{name: bench, context: {{cluster: bench, user: bench}}}}]\n"
    )
}

pub use crate::compat::harness_simulated::*;
