//! Kubelet scenario: each kubelet has its own connection, with informers for its node, its pods, services,
//! CSI drivers, runtime classes, and each config map and secret that its pods mount.
//!
//! Lease and status updates use the writers' connections, because writes may go to a different endpoint than
//! reads.

use std::collections::BTreeSet;
use std::time::Duration;

use http::StatusCode;
use weir_core::ObjectKey;

use super::check::Truth;
use super::client::{Client, RequestError};
use super::collection::{Kind, Scope};
use super::fill::{FillSettings, fill};
use super::report::Row;
use super::run::{Endpoint, RunError};
use super::schedule::{Plan, Rate};
use super::watchers::{Audience, Begin, Flow, Mix, Watch};
use super::writer::{Patch, Writer};

/// Settings for kubelets, which take the first nodes that pods were spread over.
#[derive(Clone, Debug)]
pub struct KubeletSettings {
    /// Number of kubelets.
    pub count: usize,
    /// Number of config maps, and of secrets, that each watches by name.
    pub mounts: usize,
    /// How informers do their initial sync.
    pub begin: Begin,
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
struct Cluster {
    nodes: Flow,
    leases: Flow,
    pods: Flow,
    services: Flow,
    mounted: Vec<Flow>,
    /// Collections that are watched and never written.
    quiet: Vec<Writer>,
}

/// Typical size of a node with its images and conditions. Leases are not padded.
const NODE_BYTES: usize = 6_000;

/// Number of nodes or leases created concurrently.
const REGISTERING: usize = 32;

// === impl KubeletSettings ===

impl KubeletSettings {
    /// Measures two rows: the initial sync of all informers, and deliveries. The plan's rate applies to pod
    /// status updates; all other writes are additional.
    pub async fn run(&self, endpoint: &Endpoint, plan: Plan) -> Result<Vec<Row>, RunError> {
        let cluster = self.cluster(endpoint, plan.rate).await?;
        let each = cluster.informers(0, self.mounts).len();
        let clients = endpoint.separate_clients(self.count, each, &self.tokens).await?;
        let watches = cluster.watches(&clients, self.mounts);
        let mix = cluster.into_mix()?;
        let rate = Rate::new(mix.weight()).map_err(|error| RunError::Unfit(error.to_string()))?;
        let audience = Audience::open(endpoint, watches, self.begin).await?;
        let what = format!("{} kubelets of {each} watches {}", self.count, self.begin);
        audience.rows(&what, mix, Plan { rate, ..plan }).await
    }

    async fn cluster(&self, endpoint: &Endpoint, statuses: Rate) -> Result<Cluster, RunError> {
        let pods = endpoint.writer(Kind::Pods).await?;
        let services = self.changing(endpoint, Kind::Services).await?;
        let mounted = self.mounted(endpoint).await?;
        let nodes = self.register(endpoint, Kind::Nodes, (Patch::NodeStatus, self.status_every)).await?;
        let leases = self.register(endpoint, Kind::Leases, (Patch::Renewal, self.lease_every)).await?;
        let names: BTreeSet<_> = nodes.keys.iter().map(ObjectKey::name).collect();
        let keys = pods.with_truth(|truth| truth.keys_on(&names));
        let pods = Flow { writer: pods, keys, patch: Patch::PodStatus, weight: statuses.per_second() };
        Ok(Cluster { nodes, leases, pods, services, mounted, quiet: quiet(endpoint).await? })
    }

    async fn changing(&self, endpoint: &Endpoint, kind: Kind) -> Result<Flow, RunError> {
        let writer = endpoint.writer(kind).await?;
        Ok(Flow { weight: self.changes.per_second(), ..Flow::of_all(&writer) })
    }

    async fn mounted(&self, endpoint: &Endpoint) -> Result<Vec<Flow>, RunError> {
        if self.mounts == 0 {
            return Ok(Vec::new());
        }
        let mut flows = Vec::new();
        for kind in [Kind::ConfigMaps, Kind::Secrets] {
            let mut flow = self.changing(endpoint, kind).await?;
            flow.keys.truncate(self.count * self.mounts);
            flows.push(flow);
        }
        Ok(flows)
    }

    /// Creates any missing per-kubelet objects, and returns a flow that writes each one once per `every`.
    async fn register(
        &self,
        endpoint: &Endpoint,
        kind: Kind,
        (patch, every): (Patch, Duration),
    ) -> Result<Flow, RunError> {
        let (count, size) = (self.count, if kind == Kind::Nodes { NODE_BYTES } else { 0 });
        let settings =
            FillSettings { kind, count, size, namespaces: 1, nodes: count, under_way: REGISTERING };
        fill(endpoint, settings).await?;
        let writer = endpoint.writer(kind).await?;
        let keys = writer.with_truth(Truth::keys).into_iter().take(count).collect();
        Ok(Flow { writer, keys, patch, weight: count as f64 / every.as_secs_f64() })
    }
}

// === impl Cluster ===

impl Cluster {
    /// The watches of all kubelets, with one client per kubelet.
    fn watches(&self, clients: &[Client], mounts: usize) -> Vec<Watch> {
        let watches = clients.iter().enumerate().flat_map(|(number, client)| {
            let informers = self.informers(number, mounts).into_iter();
            informers.map(move |(writer, scope)| Watch::new(client, writer, scope))
        });
        watches.collect()
    }

    /// The informers of one kubelet. Kubelets share mounted objects if there are too few.
    fn informers(&self, number: usize, mounts: usize) -> Vec<(&Writer, Scope)> {
        let nth = |flow: &Flow, number: usize| flow.keys[number % flow.keys.len()].clone();
        let node = nth(&self.nodes, number);
        let mut informers = vec![
            (&self.pods.writer, Scope::Node(node.name().to_owned())),
            (&self.nodes.writer, Scope::Name(node)),
            (&self.services.writer, Scope::All),
        ];
        informers.extend(self.quiet.iter().map(|writer| (writer, Scope::All)));
        for flow in &self.mounted {
            let keys = (0..mounts).map(|mount| nth(flow, number * mounts + mount));
            informers.extend(keys.map(|key| (&flow.writer, Scope::Name(key))));
        }
        informers
    }

    fn into_mix(self) -> Result<Mix, RunError> {
        let Self { nodes, leases, pods, services, mounted, quiet: _ } = self;
        Mix::new([nodes, leases, pods, services].into_iter().chain(mounted))
    }
}

/// The usually empty collections that kubelets watch, omitting any that the endpoint does not serve.
async fn quiet(endpoint: &Endpoint) -> Result<Vec<Writer>, RunError> {
    let (client, mut writers) = (endpoint.writing_client(), Vec::new());
    for kind in [Kind::CsiDrivers, Kind::RuntimeClasses] {
        match endpoint.truth_or_empty(&client, kind).await {
            Err(RunError::Request {
                source: RequestError::Refused { status: StatusCode::NOT_FOUND, .. },
                ..
            }) => {}
            truth => writers.push(Writer::new(client.clone(), truth?)),
        }
    }
    Ok(writers)
}
