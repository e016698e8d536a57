//! Finds the running processes of weir, and checks their status reports.

mod custom_resources;
mod memory;
mod preloads;
mod release;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::SystemTime;

use self::release::Release;
use super::certificates::check_period;
use super::local_authorization::LocalFlags;
use super::report::{Check, causes};
use crate::admin_client;
use crate::cluster::objects::{self, some_of};
use crate::cluster::{AS_ADMINISTRATOR, Cluster, ReadError};
use crate::report::status::StatusReport;
use crate::report::sum::Summable;

const CHART_ADMIN_PORT: u16 = 9090;

/// A process that has answered.
struct Process {
    name: String,
    status: StatusReport,
}

/// The processes that have answered, and their checks.
#[derive(Default)]
pub(super) struct Running {
    processes: Vec<Process>,
    pub(super) checks: Vec<Check>,
}

impl Running {
    /// Checks the process at `admin`, or else the chart's pods. A pod that cannot list those checks its own process.
    pub(super) async fn check(
        cluster: Option<&Cluster<'_>>,
        admin: Option<SocketAddr>,
        is_in_cluster: bool,
    ) -> Self {
        if let Some(cluster) = cluster.filter(|_| admin.is_none()) {
            match Box::pin(check_pods(cluster)).await {
                Ok(running) => return running,
                // The checks of routing report a missing permission.
                Err(error) if is_in_cluster || error.status() == Some(http::StatusCode::FORBIDDEN) => {}
                Err(error) => return Self::unchecked(causes(&error)),
            }
        }
        let own = is_in_cluster.then_some((Ipv4Addr::LOCALHOST, CHART_ADMIN_PORT).into());
        let Some(address) = admin.or(own).map(admin_client::address_of) else { return Self::default() };
        let status: StatusReport = match admin_client::fetch(&address, "/status").await {
            Ok(status) => status,
            // The command line may not have been started yet.
            Err(admin_client::FetchError::Connect(..)) if admin.is_some() => return Self::default(),
            Err(error) => return Self::unchecked(error),
        };
        let lacks_nodes = status.role.as_str() == "proxy";
        let processes = vec![Process { name: address.to_string(), status }];
        let mut checks = check_processes(&processes, cluster, cluster.and_then(Cluster::own_namespace)).await;
        if lacks_nodes {
            let check = unchecked("a proxy does not know the certificates and the memory of the shard nodes");
            checks.push(check.with_remedy(if is_in_cluster {
                AS_ADMINISTRATOR
            } else {
                "run the doctor with the --admin of each"
            }));
        }
        Self { processes, checks }
    }

    fn unchecked(cause: impl Display) -> Self {
        Self { processes: Vec::new(), checks: vec![unchecked(cause)] }
    }

    pub(super) fn is_found(&self) -> bool {
        !self.processes.is_empty()
    }

    /// The flags for local authorization of the processes that serve clients, if they agree.
    pub(super) fn local_flags(&self) -> Option<LocalFlags> {
        let reports = self.processes.iter().filter_map(|process| process.status.local_authorization.as_ref());
        let mut values = reports.filter_map(|report| {
            let authorizers = report.configured.as_str().parse().ok()?;
            Some(LocalFlags { authorizers, trusts_config: report.trusts_authorization_config })
        });
        let first = values.next()?;
        values.all(|other| other == first).then_some(first)
    }
}

/// Whether a weir runs at `admin`.
pub(super) async fn responds(admin: Option<SocketAddr>) -> bool {
    let Some(address) = admin.map(admin_client::address_of) else { return false };
    admin_client::fetch::<StatusReport>(&address, "/status").await.is_ok()
}

/// A namespace holds one release.
async fn check_pods(cluster: &Cluster<'_>) -> Result<Running, ReadError> {
    let mut pods = cluster.pods(cluster.release_namespace(), StatusReport::ROLES).await?;
    // The checks of the chart name the others.
    pods.retain(|pod| pod["status"]["phase"] == "Running");
    let mut running = Running::default();
    for pods in pods.chunk_by(|one, next| objects::namespace(one) == objects::namespace(next)) {
        let namespace = objects::namespace(&pods[0]);
        let mut processes = Vec::new();
        let mut failures = Vec::new();
        for (pod, report) in pods.iter().zip(cluster.reports(pods, StatusReport::PATH).await) {
            match report {
                Ok(status) => {
                    processes.push(Process { name: format!("{namespace}/{}", objects::name(pod)), status });
                }
                Err(error) => failures.push(causes(&error)),
            }
        }
        running.checks.extend(check_processes(&processes, Some(cluster), Some(namespace)).await);
        running.processes.extend(processes);
        if !failures.is_empty() {
            let check = unchecked(some_of(&failures));
            running.checks.push(check.with_remedy(cluster.admin_port_remedy()));
        }
    }
    Ok(running)
}

fn unchecked(cause: impl Display) -> Check {
    Check::new("every process of weir can be checked").warn("a process of weir cannot be checked", cause)
}

async fn check_processes(
    processes: &[Process],
    cluster: Option<&Cluster<'_>>,
    namespace: Option<&str>,
) -> Vec<Check> {
    let mut checks = check_certificates(processes, SystemTime::now());
    let release = match cluster.zip(namespace) {
        Some((cluster, namespace)) => Release::find(cluster, namespace).await,
        None => None,
    };
    checks.extend(memory::check(processes, release.as_ref()));
    if let Some(cluster) = cluster {
        checks.extend(custom_resources::check(cluster, processes, release.as_ref()).await);
        checks.extend(preloads::check(cluster.upstream, processes).await);
    }
    checks
}

/// One check for each certificate, which the processes with the same dates share.
fn check_certificates(processes: &[Process], now: SystemTime) -> Vec<Check> {
    let mut users: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for process in processes {
        for certificate in &process.status.certificates {
            users.entry(certificate).or_default().push(&process.name);
        }
    }
    let checks = users.into_iter().map(|((name, period), users)| {
        check_period(*period, &format!("the {name} certificate of {}", some_of(&users)), now)
    });
    checks.collect()
}
