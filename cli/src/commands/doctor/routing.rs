//! Reads what the checks of routing need from the cluster. The modules below judge it.

mod comeback;
mod egress;
mod fallback;
mod workloads;

use std::collections::BTreeSet;

use futures_util::future::join_all;
use http::StatusCode;
use serde_json::Value;
use weir_routing::install::{Install, InstallError, Settings};
use weir_routing::{LABEL, Mode, OFF, items};

use self::comeback::Comeback;
use self::egress::Destination;
use self::workloads::Workloads;
use super::report::{Check, causes};
use crate::cluster::objects::{self, labels, some_of, text};
use crate::cluster::{AS_ADMINISTRATOR, Cluster, OF_WEIR, ReadError};

const PREFERRED: &str = "weir-preferred";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces";

/// One run of the checks.
pub(super) struct Routing<'a> {
    pub(super) cluster: &'a Cluster<'a>,
    /// Whether the doctor has weir's identity, which needs none of these reads for itself.
    pub(super) is_weir: bool,
}

impl Routing<'_> {
    /// No checks if the cluster has no sign of routing. The first read that fails ends them.
    pub(super) async fn check(&self) -> Vec<Check> {
        let mut checks = Vec::new();
        let Err(error) = Box::pin(self.check_install(&mut checks)).await else { return checks };
        let cause = causes(&error);
        let warning = Check::new("routed pods can be checked").warn(
            "routed pods cannot be checked",
            format!("pods that fell back to the apiserver go unnoticed: {cause}"),
        );
        let check = if error.status() != Some(StatusCode::FORBIDDEN) {
            warning
        } else if self.is_weir && checks.is_empty() && !self.sees_own_fallback().await {
            Check::new("routing is not checked further").found(cause).with_remedy(AS_ADMINISTRATOR)
        } else {
            warning.with_remedy(AS_ADMINISTRATOR)
        };
        checks.push(check);
        checks
    }

    /// Every process that serves routed pods may get this Service.
    async fn sees_own_fallback(&self) -> bool {
        let Some(namespace) = self.cluster.own_namespace() else { return false };
        self.cluster.get(format!("/api/v1/namespaces/{namespace}/services/{PREFERRED}")).await.is_ok()
    }

    async fn check_install(&self, checks: &mut Vec<Check>) -> Result<(), ReadError> {
        let mut installs = match Settings::find(&self.cluster.session.connection).await {
            Err(error) if error.is_not_found() => return Ok(()),
            found => found.map_err(InstallError::from)?,
        };
        let namespaces = self.cluster.list("/api/v1/namespaces", LABEL).await?;
        checks.extend(check_installs(&installs, &namespaces));
        let Some(settings) = installs.pop().filter(|_| installs.is_empty()) else {
            return Box::pin(self.check_without_webhook(&namespaces, checks)).await;
        };
        let install = Box::pin(Install::load(&self.cluster.session.connection, settings)).await?;
        checks.extend(check_values(&namespaces));
        checks.extend(Box::pin(self.check_fallback(&install)).await?);
        Box::pin(self.check_pods(&install, &namespaces, checks)).await
    }

    async fn check_fallback(&self, install: &Install) -> Result<Vec<Check>, ReadError> {
        let service = install.settings.service.preferred();
        let name = format!("{}-apiserver", service.name);
        let slice =
            match self.cluster.get(format!("{SLICES}/{}/endpointslices/{name}", service.namespace)).await {
                Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => None,
                slice => Some(slice?),
            };
        let path = format!("{SLICES}/default/endpointslices");
        let slices = self.cluster.list(&path, "kubernetes.io/service-name%3Dkubernetes").await?;
        let apiservers = fallback::apiserver_addresses(&slices, install.preferred.is_ipv4());
        let held = slice.as_ref().map_or_default(fallback::fallback_addresses);
        // A stale address may belong to another host by now.
        let handshakes = held.intersection(&apiservers).map(|&address| async move {
            (address, Box::pin(self.cluster.upstream.connect_by_service_name(address)).await)
        });
        let handshakes = join_all(handshakes).await;
        let mut checks = vec![fallback::check_slice(&name, slice.as_ref(), &apiservers)];
        checks.extend(fallback::check_handshakes(&handshakes, self.cluster.is_in_cluster));
        Ok(checks)
    }

    async fn check_pods(
        &self,
        install: &Install,
        namespaces: &[Value],
        checks: &mut Vec<Check>,
    ) -> Result<(), ReadError> {
        let name = &install.settings.service;
        let service = self.cluster.get(name.preferred().path()).await?;
        let own_pods = self.ready_pods(&service).await?;
        checks.push(check_ready(&own_pods));

        // weir may list namespaces, but not get them.
        let by_name = format!("kubernetes.io/metadata.name%3D{}", name.namespace);
        let namespace = self.cluster.list("/api/v1/namespaces", &by_name).await?.pop().unwrap_or_default();
        let port = items(&service["spec"]["ports"]).iter().find(|port| port["name"] == "https");
        let target_port = port.map_or(&Value::Null, |port| &port["targetPort"]);
        let destinations: Vec<_> =
            own_pods.iter().map(|pod| Destination { namespace: &namespace, pod, target_port }).collect();
        let policies = self.cluster.list("/apis/networking.k8s.io/v1/networkpolicies", "").await?;
        let mut workloads = Workloads::new(install, &policies, &destinations);
        let mut comeback = self.start_comeback(&service, &own_pods).await;
        let add = |pod: &Value, namespace_mode| {
            workloads.add(pod, namespace_mode);
            if let Some(comeback) = &mut comeback {
                comeback.add(pod);
            }
        };
        self.for_each_labelled_pod(namespaces, add).await?;
        checks.extend(workloads.checks());
        if let Some(comeback) = comeback {
            checks.extend(self.check_comeback(comeback, &own_pods).await);
        }
        Ok(())
    }

    /// Pods also fall back if `weir route` has routed them, or if routing has been turned off since.
    async fn check_without_webhook(
        &self,
        namespaces: &[Value],
        checks: &mut Vec<Check>,
    ) -> Result<(), ReadError> {
        let services = self.cluster.list("/api/v1/services", OF_WEIR).await?;
        for service in services.iter().filter(|service| objects::name(service) == PREFERRED) {
            let own_pods = self.ready_pods(service).await?;
            checks.push(check_ready(&own_pods));
            let Some(mut comeback) = self.start_comeback(service, &own_pods).await else { continue };
            self.for_each_labelled_pod(namespaces, |pod, _| comeback.add(pod)).await?;
            checks.extend(self.check_comeback(comeback, &own_pods).await);
        }
        Ok(())
    }

    async fn start_comeback(&self, service: &Value, own_pods: &[Value]) -> Option<Comeback> {
        let path = format!("/apis/apps/v1/namespaces/{}/deployments", objects::namespace(service));
        // Without them a rollout counts as an outage, which hides no pod.
        let deployments = self.cluster.list(&path, OF_WEIR).await.unwrap_or_default();
        Comeback::new(service, own_pods, &deployments)
    }

    async fn check_comeback(&self, mut comeback: Comeback, own_pods: &[Value]) -> Vec<Check> {
        for pod in own_pods {
            if !comeback.has_candidates() {
                break;
            }
            match self.cluster.report(pod, "/addresses").await {
                Ok(report) => comeback.remove_clients(&report),
                Err(error) => {
                    let check = Check::new(comeback::DESCRIPTION)
                        .warn("the doctor cannot tell whether preferred pods have come back", causes(&error));
                    return vec![check.with_remedy(self.cluster.admin_port_remedy())];
                }
            }
        }
        comeback.checks()
    }

    async fn ready_pods(&self, service: &Value) -> Result<Vec<Value>, ReadError> {
        let path = format!("/api/v1/namespaces/{}/pods", objects::namespace(service));
        let mut pods = self.cluster.list(&path, &selector_of(service)).await?;
        pods.retain(|pod| objects::is_active(pod) && objects::is_ready(pod));
        Ok(pods)
    }

    /// Visits each pod that has the label or whose namespace has it, with the mode of its namespace.
    async fn for_each_labelled_pod(
        &self,
        namespaces: &[Value],
        mut visit: impl FnMut(&Value, Option<Mode>),
    ) -> Result<(), ReadError> {
        let mut visited = BTreeSet::new();
        for namespace in namespaces {
            let Some(mode) = Mode::parse(text(&labels(namespace)[LABEL])) else { continue };
            let path = format!("/api/v1/namespaces/{}/pods", objects::name(namespace));
            self.cluster.for_each(&path, "", |pod| visit(pod, Some(mode))).await?;
            visited.insert(objects::name(namespace));
        }
        let visit_if_new = |pod: &Value| {
            if !visited.contains(objects::namespace(pod)) {
                visit(pod, None);
            }
        };
        self.cluster.for_each("/api/v1/pods", LABEL, visit_if_new).await
    }
}

/// `None` if there is no install, and no namespace asks for one.
fn check_installs(installs: &[Settings], namespaces: &[Value]) -> Option<Check> {
    let check = Check::new("one install of weir routes pods");
    let services: Vec<_> = installs.iter().map(|install| install.service.to_string()).collect();
    let asking = namespaces.iter().filter(|namespace| labels(namespace)[LABEL] != OFF);
    let asking: Vec<_> = asking.map(objects::name).collect();
    Some(match services.as_slice() {
        [] if asking.is_empty() => return None,
        [] => check
            .warn(
                "no install of weir routes pods",
                format!("{LABEL} is set on {}, but weir has no webhook with a CA", some_of(&asking)),
            )
            .with_remedy(
                "install the chart with routing.enabled=true, unless `weir route` changes your manifests",
            ),
        [service] => check.found(format!("its Service is {service}")),
        _ => check
            .warn(
                "several installs of weir route pods",
                format!("{} compete for the same pods", some_of(&services)),
            )
            .with_remedy("set routing.enabled=false in all installs but one"),
    })
}

/// The webhook never sees the pods of a namespace with a misspelled value.
fn check_values(namespaces: &[Value]) -> impl Iterator<Item = Check> {
    namespaces.iter().filter_map(|namespace| {
        let value = text(&labels(namespace)[LABEL]);
        (value != OFF && Mode::parse(value).is_none()).then(|| {
            let name = objects::name(namespace);
            Check::new(format!("the namespace {name} has a valid label"))
                .warn(
                    format!("the namespace {name} has an invalid label"),
                    format!("{LABEL}={value} routes nothing"),
                )
                .with_remedy("set it to preferred, required or off")
        })
    })
}

fn check_ready(own_pods: &[Value]) -> Check {
    let check = Check::new("a pod of weir is ready");
    if own_pods.is_empty() {
        let detail =
            "preferred pods use the apiserver, required pods get no answer, and new pods are not routed";
        return check.warn("no pod of weir is ready", detail).with_remedy("scale weir up, or read its log");
    }
    check.found(some_of(&own_pods.iter().map(objects::name).collect::<Vec<_>>()))
}

/// A Service's selector as the value of `labelSelector`.
fn selector_of(service: &Value) -> String {
    let pairs = service["spec"]["selector"].as_object().into_iter().flatten();
    pairs.map(|(key, value)| format!("{key}%3D{}", text(value))).collect::<Vec<_>>().join(",")
}
