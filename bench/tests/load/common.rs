//! Test fixture: a simulated apiserver and an endpoint for it.

use std::time::Duration;

use weir_bench::client::{ClientOptions, Encoding, HttpVersion};
use weir_bench::collection::ResourceKind;
use weir_bench::fill::{FillSettings, fill};
use weir_bench::report::Row;
use weir_bench::run::Endpoint;
use weir_bench::schedule::{Plan, Rate};
use weir_bench::servers::ServerPid;
use weir_bench::target::{AllowedTargets, Target, TargetSource};
use weir_core::GroupVersionResource;
use weir_daemon::Lifecycle;
use weir_sim::{ClusterConfig, Handle, Listen, ResourceInfo, Scope, Sim, SimConfig};

pub(crate) struct Fixture {
    pub(crate) sim: Sim,
    pub(crate) endpoint: Endpoint,
    _handle: Handle,
}

impl Fixture {
    pub(crate) async fn start() -> Self {
        Self::with(HttpVersion::Http2).await
    }

    pub(crate) async fn with(wire: HttpVersion) -> Self {
        let resources = vec![
            cluster_scoped("storage.k8s.io", "csidrivers", "CSIDriver"),
            cluster_scoped("node.k8s.io", "runtimeclasses", "RuntimeClass"),
        ];
        let cluster = ClusterConfig { instances: 1, resources, ..ClusterConfig::default() };
        let sim = Sim::new(SimConfig { cluster, ..SimConfig::default() });
        let handle = sim.serve(0, Listen::default()).await.unwrap();
        let url = format!("http://{}", handle.addr()).parse().unwrap();
        let source = TargetSource::Server { url, token: Some("admin".to_owned()), ca_file: None };
        let endpoint = Endpoint {
            name: "sim".to_owned(),
            target: Target::load(&source, AllowedTargets::Loopback).await.unwrap(),
            writes: None,
            other_side: None,
            pids: if cfg!(target_os = "linux") { vec![ServerPid(std::process::id())] } else { Vec::new() },
            client_options: ClientOptions { wire, connections: 2, encoding: Encoding::Gzip },
            lifecycle: Lifecycle::new(),
        };
        Self { sim, endpoint, _handle: handle }
    }

    pub(crate) async fn filled(kind: ResourceKind, count: usize) -> Self {
        Self::filled_with(&[kind], count).await
    }

    pub(crate) async fn filled_with(kinds: &[ResourceKind], count: usize) -> Self {
        let fixture = Self::start().await;
        for kind in kinds {
            fill(&fixture.endpoint, settings(*kind, count)).await.unwrap();
        }
        fixture
    }
}

pub(crate) fn settings(kind: ResourceKind, count: usize) -> FillSettings {
    FillSettings { kind, count, size: 3_000, namespaces: 3, nodes: 5, under_way: 4 }
}

/// A plan of `count` requests at 200 per second.
pub(crate) fn plan(count: u64) -> Plan {
    let steady = Plan::steady(Rate::new(200.0).unwrap(), Duration::from_secs(60));
    Plan { most: Some(count), ..steady }
}

pub(crate) fn figure(row: &Row, name: &str) -> f64 {
    row.figures.iter().find(|figure| figure.what == name).unwrap().value
}

fn cluster_scoped(group: &str, plural: &str, kind: &str) -> ResourceInfo {
    ResourceInfo::built_in(GroupVersionResource::new(group, "v1", plural), kind, Scope::Cluster)
}
