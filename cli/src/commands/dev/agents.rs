//! Simulated node agents, which read through weir so that its admin page has clients to show.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http::header::{AUTHORIZATION, USER_AGENT};
use http_body_util::{BodyExt, Empty};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::debug;
use weir_upstream::{Affinity, BoxError, Origin, Upstream, UpstreamOptions};

use super::simulated::TOKEN;
use crate::error::CliError;
use crate::process::Process;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The agents of the simulated nodes, which take turns to list the pods of their node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Agents {
    pub(super) nodes: usize,
    /// The lists of all agents together. Not 0.
    pub(super) reads_per_second: u32,
}

impl Agents {
    /// Reads from the weir in `kubeconfig` until the process drains.
    pub(super) async fn start(self, kubeconfig: &Path, process: &Process) -> Result<(), CliError> {
        let origin = Origin::Kubeconfig { path: Some(kubeconfig.to_owned()), context: None };
        let weir = Upstream::load(UpstreamOptions::new(origin, Vec::new()), &process.lifecycle).await;
        let weir = weir.map_err(|error| CliError::failed("start the simulated node agents", error))?;
        let readiness = process.readiness.clone();
        process.lifecycle.spawn_until_shutdown("simulated node agents", async move {
            let mut ticks = interval(Duration::from_secs(1) / self.reads_per_second);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            for node in (0..self.nodes.max(1)).cycle() {
                ticks.tick().await;
                if !readiness.is_ready() {
                    continue;
                }
                let listed = timeout(TIMEOUT, Box::pin(list_pods(&weir, node))).await;
                if let Err(error) = listed.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                    debug!(%error, node, "a simulated node agent cannot list its pods");
                }
            }
        });
        Ok(())
    }
}

async fn list_pods(weir: &Upstream, node: usize) -> Result<(), BoxError> {
    let request =
        Request::get(format!("/api/v1/pods?resourceVersion=0&fieldSelector=spec.nodeName%3Dnode-{node}"))
            .header(AUTHORIZATION, format!("Bearer {TOKEN}"))
            .header(USER_AGENT, "simulated-node-agent")
            .body(Empty::<Bytes>::new().map_err(|never| match never {}).boxed_unsync())?;
    let mut body = weir.forward(request, Affinity(0)).await?.into_body();
    while body.frame().await.transpose()?.is_some() {}
    Ok(())
}
