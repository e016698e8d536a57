//! Kubelet scenario: each kubelet has its own connection, with informers for its node, its pods, services,
//! CSI drivers, runtime classes, and each config map and secret that its pods mount.
//!
//! Lease and status updates use the writers' connections, because writes may go to a different endpoint than
//! reads.

use std::collections::BTreeSet;
use std::time::Duration;

use http::StatusCode;
use weir_core::ObjectKey;

use super::check::ExpectedState;
use super::client::{LoadClient, RequestError};
use super::collection::{ResourceKind, Scope};
use super::fill::{FillSettings, NODE_BYTES, fill};
use super::report::Row;
use super::run::{Endpoint, RunError};
use super::schedule::{Plan, Rate};
use super::watchers::{SyncMode, WatchSpec, WatcherGroup, WriteFlow, WriteMix};
use super::writer::{Patch, Writer};

/// Settings for kubelets, which take the first nodes that pods were spread over.
#[derive(Clone, Debug)]
pub struct KubeletSettings {
    /// Number of kubelets.
    pub count: usize,
    /// Number of config maps, and of secrets, that each watches by name.
    pub mounts: usize,
    /// How informers do their initial sync.
    pub begin: SyncMode,
    /// Interval between a kubelet's lease renewals.
    pub lease_every: Duration,
    /// Interval between a kubelet's node status updates.
    pub status_every: Duration,
    /// Write rate for each of services, mounted config maps and mounted secrets.
    pub changes: Rate,
    /// Bearer tokens, assigned round-robin. If empty, all use the endpoint's credentials.
    pub tokens: Vec<String>,
}

/// The collections that kubelets read and write. Weights are writes per second.
struct KubeletResources {
    nodes: WriteFlow,
    leases: WriteFlow,
    pods: WriteFlow,
    services: WriteFlow,
    mounted: Vec<WriteFlow>,
    /// Collections that are watched and never written.
    read_only: Vec<Writer>,
}

/// Number of nodes or leases created concurrently.
const CREATE_CONCURRENCY: usize = 32;

impl KubeletSettings {
    /// Measures two rows: the initial sync of all informers, and deliveries. The plan's rate applies to pod
    /// status updates; all other writes are additional.
    pub async fn run(&self, endpoint: &Endpoint, plan: Plan) -> Result<Vec<Row>, RunError> {
        let resources = self.resources(endpoint, plan.rate).await?;
        let watches_per_kubelet = resources.informers(0, self.mounts).len();
        let clients = endpoint.separate_clients(self.count, watches_per_kubelet, &self.tokens).await?;
        let watches = resources.watches(&clients, self.mounts);
        let mix = resources.into_mix()?;
        let rate = Rate::new(mix.weight()).map_err(|error| RunError::Unfit(error.to_string()))?;
        let watchers = WatcherGroup::open(endpoint, watches, self.begin).await?;
        let name = format!("{} kubelets of {watches_per_kubelet} watches {}", self.count, self.begin);
        watchers.rows(&name, mix, Plan { rate, ..plan }).await
    }

    async fn resources(&self, endpoint: &Endpoint, statuses: Rate) -> Result<KubeletResources, RunError> {
        let pods = endpoint.writer(ResourceKind::Pods).await?;
        let services = self.change_flow(endpoint, ResourceKind::Services).await?;
        let mounted = self.mounted(endpoint).await?;
        let nodes =
            self.register(endpoint, ResourceKind::Nodes, Patch::NodeStatus, self.status_every).await?;
        let leases = self.register(endpoint, ResourceKind::Leases, Patch::Renewal, self.lease_every).await?;
        let names: BTreeSet<_> = nodes.keys.iter().map(ObjectKey::name).collect();
        let keys = pods.with_expected(|expected| expected.keys_on(&names));
        let pods = WriteFlow { writer: pods, keys, patch: Patch::PodStatus, weight: statuses.per_second() };
        Ok(KubeletResources { nodes, leases, pods, services, mounted, read_only: read_only(endpoint).await? })
    }

    async fn change_flow(&self, endpoint: &Endpoint, kind: ResourceKind) -> Result<WriteFlow, RunError> {
        let writer = endpoint.writer(kind).await?;
        Ok(WriteFlow { weight: self.changes.per_second(), ..WriteFlow::all_objects(&writer) })
    }

    async fn mounted(&self, endpoint: &Endpoint) -> Result<Vec<WriteFlow>, RunError> {
        if self.mounts == 0 {
            return Ok(Vec::new());
        }
        let mut flows = Vec::new();
        for kind in [ResourceKind::ConfigMaps, ResourceKind::Secrets] {
            let mut flow = self.change_flow(endpoint, kind).await?;
            flow.keys.truncate(self.count * self.mounts);
            flows.push(flow);
        }
        Ok(flows)
    }

    /// Creates any missing per-kubelet objects, and returns a flow that writes each one once per `interval`.
    async fn register(
        &self,
        endpoint: &Endpoint,
        kind: ResourceKind,
        patch: Patch,
        interval: Duration,
    ) -> Result<WriteFlow, RunError> {
        let count = self.count;
        let size = if kind == ResourceKind::Nodes { NODE_BYTES } else { 0 };
        let settings =
            FillSettings { kind, count, size, namespaces: 1, nodes: count, under_way: CREATE_CONCURRENCY };
        fill(endpoint, settings).await?;
        let writer = endpoint.writer(kind).await?;
        let keys = writer.with_expected(ExpectedState::keys).into_iter().take(count).collect();
        Ok(WriteFlow { writer, keys, patch, weight: count as f64 / interval.as_secs_f64() })
    }
}

impl KubeletResources {
    /// The watches of all kubelets, with one client per kubelet.
    fn watches(&self, clients: &[LoadClient], mounts: usize) -> Vec<WatchSpec> {
        let watches = clients.iter().enumerate().flat_map(|(number, client)| {
            let informers = self.informers(number, mounts).into_iter();
            informers.map(move |(writer, scope)| WatchSpec::new(client, writer, scope))
        });
        watches.collect()
    }

    /// The informers of one kubelet. Kubelets share mounted objects if there are too few.
    fn informers(&self, number: usize, mounts: usize) -> Vec<(&Writer, Scope)> {
        let nth = |flow: &WriteFlow, number: usize| flow.keys[number % flow.keys.len()].clone();
        let node = nth(&self.nodes, number);
        let mut informers = vec![
            (&self.pods.writer, Scope::Node(node.name().to_owned())),
            (&self.nodes.writer, Scope::Name(node)),
            (&self.services.writer, Scope::All),
        ];
        informers.extend(self.read_only.iter().map(|writer| (writer, Scope::All)));
        for flow in &self.mounted {
            let keys = (0..mounts).map(|mount| nth(flow, number * mounts + mount));
            informers.extend(keys.map(|key| (&flow.writer, Scope::Name(key))));
        }
        informers
    }

    fn into_mix(self) -> Result<WriteMix, RunError> {
        let Self { nodes, leases, pods, services, mounted, read_only: _ } = self;
        WriteMix::new([nodes, leases, pods, services].into_iter().chain(mounted))
    }
}

/// The usually empty collections that kubelets watch, omitting any that the endpoint does not serve.
async fn read_only(endpoint: &Endpoint) -> Result<Vec<Writer>, RunError> {
    let client = endpoint.writing_client();
    let mut writers = Vec::new();
    for kind in [ResourceKind::CsiDrivers, ResourceKind::RuntimeClasses] {
        match endpoint.expected_state_or_empty(&client, kind).await {
            Err(RunError::Request {
                source: RequestError::Refused { status: StatusCode::NOT_FOUND, .. },
                ..
            }) => {}
            expected => writers.push(Writer::new(client.clone(), expected?)),
        }
    }
    Ok(writers)
}
