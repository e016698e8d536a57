//! `weir serve`: proxy and shards in one process, in front of a real cluster.

use clap::Args;
use weir_core::WindowBounds;
use weir_proxy::mirror::registry::Backing;
use weir_shard_node::feed::freshness::tick::TickNamespace;

use crate::args::common::{FeedArguments, UpstreamArguments};
use crate::error::CliError;
use crate::process::{ListenArguments, Process, print_ready};

/// Arguments of `weir serve`.
#[derive(Debug, Args)]
pub(crate) struct ServeArguments {
    #[command(flatten)]
    upstream: UpstreamArguments,
    /// Number of shards per mirror.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=256))]
    shards: u16,
    #[command(flatten)]
    feeds: FeedArguments,
    #[command(flatten)]
    listen: ListenArguments,
}

/// Serves until shutdown.
pub(crate) async fn serve(arguments: ServeArguments) -> Result<(), CliError> {
    let ServeArguments { upstream, shards, feeds, listen } = arguments;
    let process = Process::begin("serve", &listen.common)?;
    let upstream = upstream.load(&process.lifecycle).await?;
    let backing = here(shards, feeds.tick);
    if let Some(address) = process.start(listen.serve(&process, (upstream, backing))).await? {
        print_ready(address);
    }
    process.run().await
}

/// The backing for in-process shards.
pub(crate) fn here(shards: u16, tick: Option<TickNamespace>) -> Backing {
    Backing::Local { shards: usize::from(shards), bounds: WindowBounds::of_one_in(shards.into()), tick }
}
