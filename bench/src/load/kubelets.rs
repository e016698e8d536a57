//! Kubelets: each has a connection of its own, and on it informers of its node, its pods, the services, CSI drivers and runtime
//! classes, and of each config map and secret that its pods mount. Leases and statuses are written for them, over the
//! connections of the writers: the endpoint that takes the writes may be another than the one that is read.

use std::collections::BTreeSet;
use std::time::Duration;

use http::StatusCode;
use weir_core::ObjectKey;

use super::audience::{Audience, Begin, Flow, Mix, Watch};
use super::check::Truth;
use super::client::{Client, RequestError};
use super::collection::{Kind, Scope};
use super::fill::{FillSettings, fill};
use super::report::Row;
use super::run::{Endpoint, RunError};
use super::schedule::{Plan, Rate};
use super::writer::{Patch, Writer};

/// Kubelets of the first nodes that pods were spread over.
#[derive(Clone, Debug)]
pub struct KubeletSettings {
    /// How many.
    pub count: usize,
    /// How many config maps each watches by name, and how many secrets.
    pub mounts: usize,
    /// How informers begin.
    pub begin: Begin,
    /// How often each renews its lease.
    pub lease_every: Duration,
    /// How often each reports the status of its node.
    pub status_every: Duration,
    /// How often a service changes; mounted config maps and mounted secrets change as often each.
    pub changes: Rate,
    /// The tokens that kubelets have, in turn; none means that all have the endpoint's.
    pub tokens: Vec<String>,
}

/// What kubelets read and write; weights are writes a second.
struct Cluster {
    nodes: Flow,
    leases: Flow,
    pods: Flow,
    services: Flow,
    mounted: Vec<Flow>,
    /// Collections that are watched and never written.
    quiet: Vec<Writer>,
}

/// A node with its images and conditions is about this large. Leases are not padded.
const NODE_BYTES: usize = 6_000;

/// Nodes or leases that are being created at once.
const REGISTERING: usize = 32;

// === impl KubeletSettings ===

impl KubeletSettings {
    /// Measures two rows: until all informers are in sync, and deliveries. The plan's rate is that of the pods' statuses; all
    /// other writes are added to it.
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

    /// Creates an object for each kubelet that lacks it; the flow writes each of them so often.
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
    /// The watches of all kubelets, of which each has one of the clients.
    fn watches(&self, clients: &[Client], mounts: usize) -> Vec<Watch> {
        let watches = clients.iter().enumerate().flat_map(|(number, client)| {
            let informers = self.informers(number, mounts).into_iter();
            informers.map(move |(writer, scope)| Watch::new(client, writer, scope))
        });
        watches.collect()
    }

    /// What one kubelet follows. Where there are too few objects to mount, kubelets share them.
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

/// The collections that kubelets watch though they are mostly empty, as far as the endpoint serves them.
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
