//! Kubelet scenario: each kubelet has its own connection, with the informers of a simulated node, on the objects of a fill.
//!
//! Lease and status updates follow one schedule, and use the writers' connections, because the kubelets' tokens need only
//! the right to read.

use std::collections::BTreeSet;
use std::time::Duration;

use weir_core::ObjectKey;

use crate::check::ExpectedState;
use crate::client::LoadClient;
use crate::collection::ResourceKind;
use crate::fill::{FillSettings, NODE_BYTES, fill};
use crate::node::{KubeletInformers, mounted_object};
use crate::report::Row;
use crate::run::{Endpoint, RunError};
use crate::schedule::{Plan, Rate};
use crate::watchers::{SyncMode, WatchSpec, WatcherGroup, WriteFlow, WriteMix};
use crate::writer::{Patch, Writer};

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
    informers: KubeletInformers,
}

/// Number of nodes or leases created concurrently.
const CREATE_CONCURRENCY: usize = 32;

impl KubeletSettings {
    /// Measures two rows: the initial sync of all informers, and deliveries. The plan's rate applies to pod
    /// status updates; all other writes are additional.
    pub async fn run(&self, endpoint: &Endpoint, plan: Plan) -> Result<Vec<Row>, RunError> {
        let resources = Box::pin(self.resources(endpoint, plan.rate)).await?;
        let watches_per_kubelet = resources.watches(&[endpoint.client()], self.mounts).len();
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
        let services = endpoint.writer(ResourceKind::Services).await?;
        let mounted = self.mounted(endpoint).await?;
        self.register(endpoint, ResourceKind::Nodes, NODE_BYTES).await?;
        self.register(endpoint, ResourceKind::Leases, 0).await?;
        let informers = KubeletInformers::read(endpoint, pods.clone(), services).await?;
        let services = self.change_flow(&informers.services);
        let nodes = self.periodic_flow(informers.nodes.clone(), Patch::NodeStatus, self.status_every);
        let leases = self.periodic_flow(
            endpoint.writer(ResourceKind::Leases).await?,
            Patch::Renewal,
            self.lease_every,
        );
        let names: BTreeSet<_> = nodes.keys.iter().map(ObjectKey::name).collect();
        let keys = pods.with_expected(|expected| expected.keys_on(&names));
        let pods = WriteFlow { writer: pods, keys, patch: Patch::PodStatus, weight: statuses.per_second() };
        Ok(KubeletResources { nodes, leases, pods, services, mounted, informers })
    }

    fn change_flow(&self, writer: &Writer) -> WriteFlow {
        WriteFlow { weight: self.changes.per_second(), ..WriteFlow::all_objects(writer) }
    }

    async fn mounted(&self, endpoint: &Endpoint) -> Result<Vec<WriteFlow>, RunError> {
        if self.mounts == 0 {
            return Ok(Vec::new());
        }
        let mut flows = Vec::new();
        for kind in [ResourceKind::ConfigMaps, ResourceKind::Secrets] {
            let mut flow = self.change_flow(&endpoint.writer(kind).await?);
            flow.keys.truncate(self.count * self.mounts);
            flows.push(flow);
        }
        Ok(flows)
    }

    /// Creates the objects of a kind that each kubelet has one of, unless they exist.
    async fn register(&self, endpoint: &Endpoint, kind: ResourceKind, size: usize) -> Result<(), RunError> {
        let count = self.count;
        let settings =
            FillSettings { kind, count, size, namespaces: 1, nodes: count, under_way: CREATE_CONCURRENCY };
        fill(endpoint, settings).await.map(drop)
    }

    /// A flow that writes each kubelet's object once per `interval`.
    fn periodic_flow(&self, writer: Writer, patch: Patch, interval: Duration) -> WriteFlow {
        let keys = writer.with_expected(ExpectedState::keys).into_iter().take(self.count).collect();
        WriteFlow { writer, keys, patch, weight: self.count as f64 / interval.as_secs_f64() }
    }
}

impl KubeletResources {
    /// The watches of all kubelets, with one client per kubelet. Kubelets share mounted objects if there are too few.
    fn watches(&self, clients: &[LoadClient], mounts: usize) -> Vec<WatchSpec> {
        let nth = |flow: &WriteFlow, number: usize| flow.keys[number % flow.keys.len()].clone();
        let mut watches = Vec::new();
        for (number, client) in clients.iter().enumerate() {
            watches.extend(self.informers.of_kubelet(client, nth(&self.nodes, number).name()));
            for flow in &self.mounted {
                let keys = (0..mounts).map(|mount| nth(flow, number * mounts + mount));
                watches.extend(keys.map(|key| mounted_object(client, &flow.writer, key)));
            }
        }
        watches
    }

    fn into_mix(self) -> Result<WriteMix, RunError> {
        let Self { nodes, leases, pods, services, mounted, informers: _ } = self;
        WriteMix::new([nodes, leases, pods, services].into_iter().chain(mounted))
    }
}
