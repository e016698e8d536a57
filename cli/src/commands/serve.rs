//! `weir serve`: proxy and shards in one process, in front of a real cluster.

use clap::Args;

use crate::args::common::{FeedArguments, UpstreamArguments};
use crate::args::heading;
use crate::args::listen::ListenArguments;
use crate::args::route::RoutingArguments;
use crate::assemble;
use crate::client_kubeconfig;
use crate::error::CliError;
use crate::process::{Process, print_ready};

const EXAMPLES: &str = "\
Examples:
  # Try weir in front of the current context's cluster.
  weir serve --mirror pods --write-kubeconfig ~/.kube/weir.kubeconfig
  kubectl --kubeconfig ~/.kube/weir.kubeconfig get pods -A

  # Serve other machines from a pod, with metrics and health checks.
  weir serve --in-cluster --listen 0.0.0.0:6443 --admin 0.0.0.0:9090 \\
    --tls-cert-file tls.crt --tls-private-key-file tls.key";

/// Arguments of `weir serve`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ServeArguments {
    #[command(flatten)]
    pub(crate) upstream: UpstreamArguments,
    /// Number of shards per mirror.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=256))]
    #[arg(help_heading = heading::MIRRORS)]
    shards: u16,
    #[command(flatten)]
    pub(crate) feeds: FeedArguments,
    #[command(flatten)]
    pub(crate) listen: ListenArguments,
    #[command(flatten)]
    routing: RoutingArguments,
}

/// Serves until shutdown.
pub(crate) async fn serve(arguments: ServeArguments) -> Result<(), CliError> {
    let ServeArguments { upstream, shards, feeds, listen, routing } = arguments;
    client_kubeconfig::prepare(&listen);
    let process = Process::init("serve", &listen.common)?;
    let upstream = upstream.load(&process.lifecycle).await?;
    assemble::start_routing(&process, routing, &listen, &upstream).await?;
    let backing = assemble::local_backing(shards, feeds.tick);
    if let Some(address) =
        process.start(assemble::serve_clients(&process, &listen, upstream, backing, None)).await?
    {
        print_ready(address);
    }
    process.run().await
}
