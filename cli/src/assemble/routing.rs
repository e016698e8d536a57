//! Starts the webhook and the upkeep of the fallback.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tracing::warn;
use weir_daemon::clients::{ClientPort, ClientTls};
use weir_daemon::reload::ReloadMetrics;
use weir_daemon::text;
use weir_routing::refresh::{self, Refresher, State, WebhookInputs};
use weir_routing::webhook::Webhook;
use weir_upstream::Upstream;

use crate::args::listen::ListenArguments;
use crate::args::route::RoutingArguments;
use crate::client_kubeconfig;
use crate::error::CliError;
use crate::output::announce;
use crate::process::Process;

/// The time for which a process that cannot route pods stays unready. After it, the cache matters more.
const READINESS_TIMEOUT: Duration = Duration::from_secs(30);

/// Does nothing without `--route-service`.
pub(crate) async fn start_routing(
    process: &Process,
    arguments: RoutingArguments,
    listen: &ListenArguments,
    upstream: &Upstream,
) -> Result<(), CliError> {
    let Some(service) = arguments.route_service else { return Ok(()) };
    let lifecycle = &process.lifecycle;
    let state = watch::Sender::new(Arc::new(State::default()));
    let mut webhook = None;
    if let Some((address, ca_file)) = arguments.route_listen.zip(arguments.route_ca_file) {
        client_kubeconfig::protect(listen, [&ca_file])?;
        refresh::read_ca(&ca_file).await.map_err(|error| CliError::usage("--route-ca-file", error))?;
        let tls = listen.tls.load(None);
        let tls = tls.map_err(|error| CliError::usage("--tls-cert-file, --tls-private-key-file", error))?;
        // The client listener counts the reloads of the same files.
        tls.spawn_reloader(lifecycle, &ReloadMetrics::default());
        let port = ClientPort::bind(address, tls.clone());
        let port = port.map_err(|error| CliError::usage("--route-listen", error))?;
        announce(&format!("webhook: https://{}", port.local_address()));
        let server = Webhook::new(state.subscribe(), lifecycle.clone());
        lifecycle.spawn_critical("webhook", server.run(port, tls.clone()));
        let certificates = &process.certificates;
        certificates.add_chain("webhook", tls.clone(), ClientTls::serving_chain);
        // From the file, since there is no bundle once this CA has expired.
        certificates
            .add_bundle("routing-ca", ca_file.clone(), |path| text::read_pem(path).unwrap_or_default());
        certificates
            .add_bundle("routing-bundle", state.subscribe(), |state| state.borrow().ca_bundle().into());
        delay_readiness(process, state.subscribe());
        webhook = Some(WebhookInputs { ca_file, cluster_domain: arguments.route_cluster_domain, tls });
    }
    let refresher = Refresher { upstream: upstream.clone(), service, webhook, state };
    lifecycle.spawn_until_shutdown("routing", refresher.run());
    Ok(())
}

/// A pod that is created right after weir becomes ready must be routed.
fn delay_readiness(process: &Process, mut state: watch::Receiver<Arc<State>>) {
    let condition = process.readiness.condition("routing");
    process.lifecycle.spawn_until_shutdown("routing readiness", async move {
        let can_route = state.wait_for(|state| state.can_route());
        if tokio::time::timeout(READINESS_TIMEOUT, can_route).await.is_err() {
            warn!("cannot route pods yet; serving clients all the same");
        }
        condition.complete();
    });
}
