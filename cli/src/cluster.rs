//! Reads objects from the cluster, and reports from the admin ports of weir's pods.

pub(crate) mod objects;
mod port_forward;
pub(crate) mod requests;

use std::net::IpAddr;

use futures_util::{StreamExt, stream};
use http::StatusCode;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::net::TcpStream;
use weir_routing::install::InstallError;
use weir_routing::{client, items};
use weir_upstream::{BoxError, Upstream};

use self::objects::{component, text};
use self::requests::{RequestError, Session};
use crate::admin_client;

/// The label selector of the chart's objects.
pub(crate) const OF_WEIR: &str = "app.kubernetes.io/name%3Dweir";
pub(crate) const AS_ADMINISTRATOR: &str = "run `weir doctor` with an administrator's kubeconfig";
/// The admin ports that are read at a time.
const CONCURRENT_READS: usize = 8;
/// Pods are judged page by page, since the doctor may share the memory of weir's container.
const PAGE_SIZE: usize = 200;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Install(#[from] InstallError),
    #[error("cannot read {path}")]
    Request {
        path: String,
        #[source]
        source: RequestError,
    },
    #[error("cannot review the permissions of a service account")]
    Review(#[source] RequestError),
}

#[derive(Debug, thiserror::Error)]
#[error("cannot read {path} on the admin port of {pod}")]
pub(crate) struct AdminPortError {
    pod: String,
    path: &'static str,
    pub(crate) source: BoxError,
}

/// The cluster as the command's identity sees it.
pub(crate) struct Cluster<'a> {
    pub(crate) upstream: &'a Upstream,
    pub(crate) session: &'a Session,
    /// Whether the doctor runs in a pod, and so reaches other pods.
    pub(crate) is_in_cluster: bool,
}

impl Cluster<'_> {
    /// The namespace of the doctor's service account, if it has one.
    pub(crate) fn own_namespace(&self) -> Option<&str> {
        self.session.user.strip_prefix("system:serviceaccount:")?.split(':').next()
    }

    /// The namespace to which a doctor in a pod keeps, since it reaches only the pods of its own release.
    pub(crate) fn release_namespace(&self) -> Option<&str> {
        self.own_namespace().filter(|_| self.is_in_cluster)
    }

    /// The pods of weir with one of these roles that have neither ended nor been deleted, by namespace.
    pub(crate) async fn pods(
        &self,
        namespace: Option<&str>,
        roles: &[&str],
    ) -> Result<Vec<Value>, ReadError> {
        let scope = namespace.map_or_default(|namespace| format!("/namespaces/{namespace}"));
        let mut pods = self.list(&format!("/api/v1{scope}/pods"), OF_WEIR).await?;
        pods.retain(|pod| roles.contains(&component(pod)) && objects::is_active(pod));
        Ok(pods)
    }

    /// Gets a report from each pod, in their order.
    pub(crate) async fn reports<T: DeserializeOwned>(
        &self,
        pods: &[Value],
        path: &'static str,
    ) -> Vec<Result<T, AdminPortError>> {
        stream::iter(pods).map(|pod| self.report(pod, path)).buffered(CONCURRENT_READS).collect().await
    }

    /// Gets a report from a pod of weir: directly in the cluster, and otherwise by a port-forward.
    pub(crate) async fn report<T: DeserializeOwned>(
        &self,
        pod: &Value,
        path: &'static str,
    ) -> Result<T, AdminPortError> {
        let name = objects::name(pod);
        let exchange = async {
            if pod["status"]["phase"] == "Pending" {
                return Err("the pod is Pending".into());
            }
            let port = admin_port(pod).ok_or("the pod has no port named admin")?;
            let response = if self.is_in_cluster {
                let address: IpAddr = text(&pod["status"]["podIP"]).parse()?;
                admin_client::get(TcpStream::connect((address, port)).await?, name, path).await?
            } else {
                let pod_path = format!("/api/v1/namespaces/{}/pods/{name}", objects::namespace(pod));
                let get = async |stream| admin_client::get(stream, "localhost", path).await;
                port_forward::with_connection(self.upstream, &pod_path, port, get).await?
            };
            if response.status() == StatusCode::FORBIDDEN {
                return Err(
                    "it serves that only to loopback and to the pods that its --siblings or --nodes-dns names".into(),
                );
            }
            let report = serde_json::from_slice(response.body());
            report.map_err(|_| BoxError::from("it has no such report, so it may run an older release"))
        };
        let result = tokio::time::timeout(admin_client::TIMEOUT, Box::pin(exchange)).await;
        let result = result.unwrap_or_else(|elapsed| Err(elapsed.into()));
        result.map_err(|source| AdminPortError { pod: name.to_owned(), path, source })
    }

    /// The remedy for an [`AdminPortError`].
    pub(crate) fn admin_port_remedy(&self) -> &'static str {
        match self.is_in_cluster {
            true => AS_ADMINISTRATOR,
            false => "check that `kubectl port-forward` reaches that pod with this kubeconfig",
        }
    }

    pub(crate) async fn get(&self, path: String) -> Result<Value, ReadError> {
        let result = Box::pin(requests::get(&self.session.connection, &path)).await;
        result.map_err(|source| ReadError::Request { path, source })
    }

    pub(crate) async fn list(&self, path: &str, selector: &str) -> Result<Vec<Value>, ReadError> {
        let mut all = Vec::new();
        self.for_each(path, selector, |object| all.push(object.clone())).await?;
        Ok(all)
    }

    /// Neither a label nor a continue token has a character that a query must escape.
    pub(crate) async fn for_each(
        &self,
        path: &str,
        selector: &str,
        mut visit: impl FnMut(&Value),
    ) -> Result<(), ReadError> {
        let mut token = String::new();
        loop {
            let url = format!("{path}?labelSelector={selector}&limit={PAGE_SIZE}&continue={token}");
            let page = Box::pin(requests::get(&self.session.connection, &url)).await;
            let page = page.map_err(|source| ReadError::Request { path: path.to_owned(), source })?;
            items(&page["items"]).iter().for_each(&mut visit);
            text(&page["metadata"]["continue"]).clone_into(&mut token);
            if token.is_empty() {
                return Ok(());
            }
        }
    }
}

impl ReadError {
    pub(crate) fn status(&self) -> Option<StatusCode> {
        match self {
            Self::Install(InstallError::Request(client::RequestError::Status { status, .. }))
            | Self::Review(RequestError::Status { status, .. })
            | Self::Request { source: RequestError::Status { status, .. }, .. } => Some(*status),
            _ => None,
        }
    }
}

fn admin_port(pod: &Value) -> Option<u16> {
    let mut ports = items(&pod["spec"]["containers"]).iter().flat_map(|container| items(&container["ports"]));
    ports.find(|port| port["name"] == "admin")?["containerPort"].as_u64()?.try_into().ok()
}
