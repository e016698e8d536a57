//! The informers of a kubelet, a kube-proxy and a node agent, with the expected state of what they watch.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use weir_core::ObjectKey;

use crate::client::{ApiRequest, LoadClient};
use crate::collection::{ResourceKind, Scope, quote, with_query};
use crate::resources::{POD_CERTIFICATE_REQUESTS, SERVICE_CIDRS, SLICES};
use crate::run::{Endpoint, RunError};
use crate::watchers::{FixedCollection, WatchSpec};
use crate::writer::Writer;

/// client-go renews a watch after this time, or after up to twice as long.
const MIN_TIMEOUT: Duration = Duration::from_secs(300);
/// The kubelet's setting for the watch of a mounted object.
const MIN_MOUNT_TIMEOUT: Duration = Duration::from_secs(1_800);

/// The collections that every kubelet watches.
pub(crate) struct KubeletInformers {
    pub(crate) pods: Writer,
    pub(crate) nodes: Writer,
    pub(crate) services: Writer,
    /// CSI drivers and runtime classes, as far as the endpoint serves them.
    classes: Vec<Writer>,
    has_certificate_requests: bool,
}

/// The further collections that kube-proxies and agents watch.
pub(crate) struct AgentInformers {
    pub(crate) slices: Writer,
    service_cidrs: Option<Arc<FixedCollection>>,
    namespaces: Arc<FixedCollection>,
}

impl KubeletInformers {
    /// Reads the expected state of the other collections.
    pub(crate) async fn read(endpoint: &Endpoint, pods: Writer, services: Writer) -> Result<Self, RunError> {
        Ok(Self {
            pods,
            services,
            nodes: endpoint.writer(ResourceKind::Nodes).await?,
            classes: classes(endpoint).await?,
            has_certificate_requests: false,
        })
    }

    /// Adds the watch of a node's certificate requests, if the endpoint serves them. The kubelets need the right to it.
    pub(crate) async fn with_certificate_requests(self, client: &LoadClient) -> Result<Self, RunError> {
        let path = POD_CERTIFICATE_REQUESTS.collection("") + "?";
        Ok(Self { has_certificate_requests: is_served(client, &path).await?, ..self })
    }

    /// All but the watches of mounted objects.
    pub(crate) fn of_kubelet(&self, client: &LoadClient, node: &str) -> Vec<WatchSpec> {
        let mut informers =
            vec![self.own_pods(client, node), self.own_node(client, node), whole(client, &self.services)];
        informers.extend(self.classes.iter().map(|writer| whole(client, writer)));
        if self.has_certificate_requests {
            let requests = FixedCollection { path: certificate_requests(node), keys: Vec::new() };
            informers.push(fixed(client, &Arc::new(requests)));
        }
        informers
    }

    fn own_pods(&self, client: &LoadClient, node: &str) -> WatchSpec {
        WatchSpec::new(client, &self.pods, Scope::Node(node.to_owned())).like_client_go(MIN_TIMEOUT)
    }

    fn own_node(&self, client: &LoadClient, node: &str) -> WatchSpec {
        WatchSpec::new(client, &self.nodes, Scope::Name(ObjectKey::new("", node))).like_client_go(MIN_TIMEOUT)
    }
}

impl AgentInformers {
    /// Reads the expected state. A list of all namespaces must have these `namespaces`.
    pub(crate) async fn read(endpoint: &Endpoint, namespaces: Vec<ObjectKey>) -> Result<Self, RunError> {
        let client = endpoint.writing_client();
        // Slices are named like their Services.
        let slices = endpoint.list_own(ResourceKind::Services, Some(SLICES)).await?;
        let cidrs = FixedCollection { path: SERVICE_CIDRS.collection("") + "?", keys: Vec::new() };
        Ok(Self {
            service_cidrs: is_served(&client, &cidrs.path).await?.then(|| Arc::new(cidrs)),
            slices: endpoint.writer_of(slices),
            namespaces: Arc::new(FixedCollection {
                path: "/api/v1/namespaces?".to_owned(),
                keys: namespaces,
            }),
        })
    }

    pub(crate) fn of_kube_proxy(
        &self,
        common: &KubeletInformers,
        client: &LoadClient,
        node: &str,
    ) -> Vec<WatchSpec> {
        let mut informers =
            vec![common.own_node(client, node), whole(client, &common.services), whole(client, &self.slices)];
        informers.extend(self.service_cidrs.iter().map(|cidrs| fixed(client, cidrs)));
        informers
    }

    /// The even `number`s read like Vector, and the odd ones like the OpenTelemetry Collector.
    pub(crate) fn of_agent(
        &self,
        common: &KubeletInformers,
        client: &LoadClient,
        node: &str,
        number: usize,
    ) -> Vec<WatchSpec> {
        let mut informers = vec![common.own_pods(client, node)];
        if number.is_multiple_of(2) {
            informers.extend([common.own_node(client, node), fixed(client, &self.namespaces)]);
        }
        informers
    }
}

/// A kubelet's watch of one config map or Secret.
pub(crate) fn mounted_object(client: &LoadClient, writer: &Writer, key: ObjectKey) -> WatchSpec {
    WatchSpec::new(client, writer, Scope::Name(key)).like_client_go(MIN_MOUNT_TIMEOUT)
}

fn whole(client: &LoadClient, writer: &Writer) -> WatchSpec {
    WatchSpec::new(client, writer, Scope::All).like_client_go(MIN_TIMEOUT)
}

fn fixed(client: &LoadClient, collection: &Arc<FixedCollection>) -> WatchSpec {
    WatchSpec::fixed(client, collection).like_client_go(MIN_TIMEOUT)
}

fn certificate_requests(node: &str) -> String {
    let selector = quote(&format!("spec.nodeName={node}"));
    format!("{}?fieldSelector={selector}", POD_CERTIFICATE_REQUESTS.collection(""))
}

async fn classes(endpoint: &Endpoint) -> Result<Vec<Writer>, RunError> {
    let mut writers = Vec::new();
    for kind in [ResourceKind::CsiDrivers, ResourceKind::RuntimeClasses] {
        match endpoint.list_own(kind, None).await {
            Err(RunError::Request { source, .. }) if source.status() == Some(StatusCode::NOT_FOUND) => {}
            own => writers.push(endpoint.writer_of(own?)),
        }
    }
    Ok(writers)
}

/// Older releases lack some resources.
async fn is_served(client: &LoadClient, path: &str) -> Result<bool, RunError> {
    match client.fetch(&ApiRequest::get(with_query(path, "limit=1"))).await {
        Ok(_) => Ok(true),
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => Ok(false),
        Err(source) => Err(RunError::Request { what: "ask which resources nodes can watch", source }),
    }
}
