//! Starts and stops the programs of a fleet's nodes.

use std::collections::BTreeMap;

use futures_util::future::{join, join_all};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use weir_core::ObjectKey;

use super::layout::{FleetShape, Member, Program};
use crate::collection::ResourceKind;
use crate::fill;
use crate::node::{AgentInformers, Kubelet, KubeletInformers, Mount, NodeClient, Pod};
use crate::run::{Endpoint, RunError};
use crate::watchers::{Stagger, WatchHandle, WriteFlow, WriteMix};
use crate::writer::{Patch, Writer};

/// The expected state of everything that the fleet watches.
pub(super) struct Collections {
    pub(super) shape: FleetShape,
    pub(super) common: KubeletInformers,
    pub(super) of_agents: AgentInformers,
    config_maps: Writer,
    secrets: Writer,
    pods: BTreeMap<ObjectKey, Pod>,
}

/// The occasion on which the members start.
pub(super) enum Start {
    /// They only open their watches.
    WarmUp,
    First(Stagger),
    Again,
}

/// A member that has started. Dropping it ends its watches and heartbeats.
pub(super) struct RunningMember {
    pub(super) client: NodeClient,
    pub(super) watchers: Vec<WatchHandle>,
    /// Its watches, and those that have ended after their first read.
    pub(super) informers: usize,
    pub(super) heartbeat: Option<DropGuard>,
}

impl Collections {
    pub(super) async fn read(endpoint: &Endpoint, shape: FleetShape) -> Result<Self, RunError> {
        let client = endpoint.writing_client();
        let own = endpoint.list_own(ResourceKind::Pods, None).await?;
        let pods = own.objects.iter().map(|pod| (pod.key.clone(), Pod::from(pod.clone()))).collect();
        let writer = endpoint.writer_of(own);
        let services = endpoint.writer(ResourceKind::Services).await?;
        let common = Box::pin(KubeletInformers::read(endpoint, writer, services)).await?;
        let namespaces = (0..shape.namespaces).map(|number| ObjectKey::new("", &fill::namespace(number)));
        Ok(Self {
            shape,
            common: common.with_certificate_requests(&client).await?,
            of_agents: Box::pin(AgentInformers::read(endpoint, namespaces.collect())).await?,
            config_maps: endpoint.writer(ResourceKind::ConfigMaps).await?,
            secrets: endpoint.writer(ResourceKind::Secrets).await?,
            pods,
        })
    }

    /// Writes to the pod of each node's kube-proxy in turn. Each write reaches the node's kubelet and agents.
    pub(super) fn background_writes(&self) -> Result<WriteMix, RunError> {
        let keys =
            (0..self.shape.nodes).map(|node| Member { node, program: Program::KubeProxy }.pod()).collect();
        WriteMix::new([WriteFlow {
            writer: self.common.pods.clone(),
            keys,
            patch: Patch::Annotations,
            weight: 1.0,
        }])
    }

    pub(super) fn kubelet(&self, client: &NodeClient, node: usize) -> Kubelet {
        Kubelet {
            client: client.clone(),
            node,
            nodes: self.common.nodes.clone(),
            pods: self.common.pods.clone(),
        }
    }

    /// Starts a member, and waits until it is in sync. That latency counts from `since`.
    pub(super) async fn start(
        &self,
        member: Member,
        client: NodeClient,
        start: &Start,
        since: Instant,
    ) -> RunningMember {
        let node = fill::node(member.node);
        let specs = match member.program {
            Program::Kubelet => self.common.of_kubelet(&client.reader, &node),
            Program::KubeProxy => self.of_agents.of_kube_proxy(&self.common, &client.reader, &node),
            Program::Agent(number) => self.of_agents.of_agent(&self.common, &client.reader, &node, number),
        };
        let informers = specs.len();
        let watches =
            specs.into_iter().map(|spec| client.supervisor.start(spec.staggered(start.stagger()), since));
        let watchers = join_all(watches).await;
        let mut running = RunningMember { client, watchers, informers, heartbeat: None };
        if member.program == Program::Kubelet {
            Box::pin(self.start_kubelet(member.node, &mut running, start, since)).await;
        }
        running
    }

    /// A kubelet learns of its pods from its informers, so this comes after them.
    async fn start_kubelet(&self, node: usize, running: &mut RunningMember, start: &Start, since: Instant) {
        let kubelet = self.kubelet(&running.client, node);
        let apps = self.shape.apps_on(node);
        let mounts = self.shape.mounts(&apps);
        let requests = async {
            if matches!(start, Start::WarmUp) {
                return None;
            }
            let pods: Vec<_> = apps
                .iter()
                .filter_map(|app| self.pods.get(&self.shape.pod_key(node, *app)).cloned())
                .collect();
            let registration = async {
                kubelet.register().await;
                spawn_heartbeat(&kubelet)
            };
            Some(join(registration, kubelet.adopt(&pods)).await.0)
        };
        let (watchers, heartbeat) =
            join(self.watch_mounts(&kubelet, &mounts, since, start.stagger()), requests).await;
        running.watchers.extend(watchers);
        running.informers += mounts.len();
        running.heartbeat = heartbeat;
    }

    /// Reads the mounted objects, and returns the watches that stay open.
    pub(super) async fn watch_mounts(
        &self,
        kubelet: &Kubelet,
        mounts: &[Mount],
        since: Instant,
        stagger: Option<&Stagger>,
    ) -> Vec<WatchHandle> {
        let watches = mounts.iter().map(|mount| {
            let collection =
                if mount.kind == ResourceKind::Secrets { &self.secrets } else { &self.config_maps };
            kubelet.watch_mount(collection, mount, since, stagger)
        });
        join_all(watches).await.into_iter().flatten().collect()
    }
}

impl Start {
    fn stagger(&self) -> Option<&Stagger> {
        if let Self::First(stagger) = self { Some(stagger) } else { None }
    }
}

fn spawn_heartbeat(kubelet: &Kubelet) -> DropGuard {
    let stop = CancellationToken::new();
    let heartbeat = Box::pin(stop.clone().run_until_cancelled_owned(kubelet.clone().heartbeat()));
    kubelet.client.supervisor.endpoint.lifecycle.spawn_until_shutdown("heartbeat", async {
        heartbeat.await;
    });
    stop.drop_guard()
}
